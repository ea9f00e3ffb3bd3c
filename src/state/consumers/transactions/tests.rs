//! Rules of the transaction coordinator.
