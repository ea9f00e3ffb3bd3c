//! etcd's API: with a real etcd beside it, with its own command line, and without one alone (`expected`).
//!
//! `etcd` and `etcdctl` of release 3.7 are looked for in the folder `BALSA_ETCD`; `.ci/run all` builds them.

#[cfg(not(madsim))]
#[path = "../support/mod.rs"]
mod support;

#[cfg(not(madsim))]
mod beside;
#[cfg(not(madsim))]
mod by_hand;
#[cfg(not(madsim))]
mod clients;
#[cfg(not(madsim))]
mod expected;
#[cfg(not(madsim))]
mod logins;
#[cfg(not(madsim))]
mod moving;
#[cfg(not(madsim))]
mod resends;
#[cfg(not(madsim))]
mod tools;
#[cfg(not(madsim))]
mod waiting;
