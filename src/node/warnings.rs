//! Settings that a starting node accepts, but warns about.

use crate::config::NodeConfig;
use crate::identity::DataDir;
use crate::World;
use slog::{warn, Logger};

pub(crate) fn warn_about_settings(config: &NodeConfig, world: &World, dir: &DataDir, log: &Logger) {
    for warning in &config.warnings {
        warn!(log, "a setting is ignored"; "advice" => warning);
    }
    if config.level_max < dir.level() {
        warn!(log, "level_max is ignored, because the data directory has a higher feature level";
            "level_max" => %config.level_max, "cluster_level" => %dir.level(), "advice" => "remove or raise level_max");
    }
    let reserve_bytes_min = 4 * world.sizes.journal.file_bytes;
    if config.reserve_bytes < reserve_bytes_min {
        warn!(log, "the disk space reserve is small: the node exits if its WAL has to grow on a full disk";
            "reserve_bytes" => config.reserve_bytes, "advice" => format!("set reserve_bytes to {reserve_bytes_min} or more"));
    }
}
