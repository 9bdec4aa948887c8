//! Converts the server's settings, such as `wal.sync`, into the options of the *engine*: the crate `daybook`, which
//! opens the data directory and runs the shard. Applications can embed that crate, so it knows nothing of configuration
//! files.

use std::time::Duration;

use daybook::SyncPolicy;
use daybook_settings::{Settings, WalSync};

pub(crate) fn engine_options(settings: &Settings) -> daybook::Options {
    daybook::Options {
        node_id: settings.node.id,
        rules_max: settings.cluster.rules_max.unwrap_or(u32::MAX),
        sync: match settings.wal.sync {
            WalSync::Always => SyncPolicy::Always,
            WalSync::Os => SyncPolicy::Os,
        },
        wal_dir: settings.wal.dir.clone(),
        wal_segment_bytes: settings.wal.segment_bytes.0,
        in_flight_bytes_max: settings.shard.in_flight_bytes_max.0 as usize,
        cache_bytes_max: settings.memory.cache_bytes_max.0,
        checkpoint_wal_bytes: settings.checkpoint.wal_bytes.0,
        checkpoint_interval: Duration::from_millis(settings.checkpoint.interval_ms),
        default_partitions: settings.kafka.default_partitions,
    }
}
