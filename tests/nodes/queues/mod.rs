//! Work queues on real nodes.

mod api;
mod requeue;
mod status;
mod work;
