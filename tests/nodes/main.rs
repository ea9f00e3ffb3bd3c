//! Tests with real processes, files and sockets, and no other program than Balsa and the shell's usual tools.
//!
//! A few are ignored: they are slow, soaks, benchmarks, or variants of a test here that need more.
#![cfg(not(madsim))]

mod addresses;
mod append;
mod archive;
mod bad_input;
mod bench;
mod by_key;
mod chaos;
mod cli;
mod compaction;
mod consumers;
mod coordination;
mod cut_links;
mod demotion;
mod documents;
mod etcd;
mod failover;
mod fairness;
mod five_nodes;
mod kafka;
mod key_import;
mod large_keys;
mod large_records;
mod manual;
mod members;
mod minority;
mod mirror;
mod monitoring;
mod narrow_link;
mod outages;
mod overload;
mod page;
mod queues;
mod quotas;
mod records;
mod recovery;
mod reference;
mod rights;
mod ring;
mod schemas;
mod service;
mod shards;
mod shell;
#[path = "../support/stand_in/mod.rs"]
mod stand_in;
#[path = "../support/mod.rs"]
mod support;
mod temporary;
mod threads;
mod tls;
mod transactions;
mod verify;
mod views;
mod written_once;
mod zones;
