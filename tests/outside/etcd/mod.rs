//! etcd's API with etcd's own clients and tools, and beside a real etcd 3.7.

mod beside;
mod by_hand;
mod clients;
mod logins;
mod moving;
mod resends;
mod server;
