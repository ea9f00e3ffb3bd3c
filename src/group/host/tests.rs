//! Hosts with real journals and segments on simulated disks. A test decides when each sync, job and message ends.

mod admission;
mod bases;
mod cluster;
mod comparing;
mod conditions;
mod fitness;
mod healing;
mod hosting;
mod in_place;
mod log_lines;
mod node;
mod reclaim;
mod repairing;
mod scrubbing;
mod snapshot_files;
mod snapshots;
mod throttle;
