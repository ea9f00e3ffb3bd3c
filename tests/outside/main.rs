//! Tests that need other programs: the clients and servers of Kafka and etcd, Prometheus, Chromium, `strace`, and earlier
//! releases of Balsa. All are ignored by default, and fail if a program is missing. `docs/testing.md` lists what they need.
#![cfg(not(madsim))]

mod avro_verdicts;
mod compaction;
mod etcd;
mod full_disks;
mod honest_sync;
mod issuers;
mod kafka;
mod listeners;
mod page;
mod prometheus;
mod s3;
#[path = "../support/mod.rs"]
mod support;
mod tls;
mod upgrade;
