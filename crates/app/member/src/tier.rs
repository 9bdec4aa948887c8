//! Turns the settings `tier` and a data directory into the inputs of the object-store tier.

use daybook::{DataDir, SHARD, incoming_snapshot_dir};
use daybook_bucket::BucketOptions;
use daybook_settings::TierSettings;
use daybook_tier::{TierDirectory, TierOptions};

pub fn tier_options(settings: &TierSettings) -> TierOptions {
    let TierSettings { url, endpoint, region, access_key_id, secret_access_key, .. } = settings.clone();
    TierOptions {
        url,
        bucket: BucketOptions { endpoint, region, access_key_id, secret_access_key },
        local_bytes_max: settings.local_bytes_max.0,
        cache_bytes_max: settings.cache_bytes_max.0,
        interval_ms: settings.interval_ms,
        restore_point_interval_ms: settings.restore_point_interval_ms,
        restore_window_ms: settings.restore_window_ms,
    }
}

pub fn tier_directory(data: &DataDir) -> TierDirectory {
    TierDirectory {
        path: data.path.clone(),
        incoming_dir: incoming_snapshot_dir(&data.path),
        cluster_id: data.cluster_id.clone(),
        node_id: data.node_id,
        shard: SHARD,
    }
}
