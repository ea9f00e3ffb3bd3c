//! Work queues on real nodes.

mod api;
mod status;
mod work;
