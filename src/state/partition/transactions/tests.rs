//! Rules of transactions in a partition.
