//! The rules of queues.
