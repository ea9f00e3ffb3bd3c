//! Balsa beside its peers: the same load on the same disk and cores, in the same minutes.
//!
//! | module | duty |
//! |---|---|
//! | `command_line` | options, and what `--help` says |
//! | `rows` | what is measured: the loads, and whom each is put to |
//! | `run` | the order of things: who is started when, whose turn it is; the only module that decides it |
//! | `studies` | measurements that are no comparison of one load, one file each |
//! | `peers` | one file for each peer: how its cluster is started and loaded |
//! | `bound` | three processes that write, sync and acknowledge, and nothing else |
//! | `instant` | a server that responds at once and stores nothing |
//! | `load`, `lanes` | closed loops, windows of time, latencies |
//! | `by_key` | conditional writes and linearizable reads, each client on its own key |
//! | `librdkafka` | the producer and consumer that load both Balsa and Kafka |
//! | `cheap` | clients that send prepared requests, and leave the cores to the servers |
//! | `kafka_wire` | the basic types of Kafka's protocol |
//! | `leaders` | the check that leaders are spread over the nodes |
//! | `ground`, `servers` | the directory and the ports; processes and their end |
//! | `child`, `http` | programs that run as clients; HTTP/1.1 requests |
//! | `usage` | the CPU time, memory and disk writes of those processes |
//! | `machine` | the processor time that the machine's host kept from it |
//! | `outcome`, `statistics`, `table` | what was seen, and how it is shown |

pub mod bound;
pub mod by_key;
pub mod cheap;
pub mod child;
pub mod command_line;
pub mod failover;
pub mod failure;
pub mod ground;
pub mod http;
pub mod instant;
pub mod kafka_wire;
pub mod keys;
pub mod lanes;
pub mod leaders;
pub mod librdkafka;
pub mod load;
pub mod machine;
pub mod outcome;
pub mod peers;
pub mod reads;
pub mod rows;
pub mod run;
pub mod servers;
pub mod statistics;
pub mod studies;
pub mod table;
pub mod usage;
