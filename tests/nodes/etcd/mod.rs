//! etcd's API, called directly. `tests/outside/etcd` has etcd's own clients, and a real etcd to compare with.

mod expected;
mod full_disk;
mod waiting;
