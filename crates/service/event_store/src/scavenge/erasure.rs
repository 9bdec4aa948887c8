//! Tells the operator where data of deleted events remains after a scavenge.
//!
//! A scavenge removes the records of deleted events, but some things stay, such as the names of streams and earlier
//! backups. Its report lists these places, so that a finished run is not mistaken for a complete erasure.

use daybook_handle::{DefinitionKind, ShardHandle};
use daybook_upkeep::rewrite::LocalStorage;

pub(super) const IN_INDEX_STORE: &str =
    "in the index store: earlier definitions and their passwords; free disk space and run the scavenge again";
pub(super) const HELD_FOR_READERS: &str = "in the segments: deleted events that a sink or a view has not read; resume or \
    drop it (daybook.readers lists it) and run the scavenge again, or use daybook erase";

/// Where data of deleted events is stored after a finished run. `is_partial`: it skipped segments or topics.
pub(super) fn still_stored(shard: &ShardHandle, storage: Option<&dyn LocalStorage>, is_partial: bool) -> Vec<String> {
    let has_views = shard.definitions().of_kind(DefinitionKind::MaterializedView).next().is_some();
    let locations = [
        (is_partial, "in skipped segments and in topics that are being indexed: all events; run the scavenge again"),
        (storage.is_none(), "in the write-ahead log: recent events"),
        (true, "in the segments: the last event and the metadata of each stream; a tombstone replaces the last event"),
        (true, "in the stream index: stream names, versions, and hashes of event ids, types and tags"),
        (
            has_views,
            "in materialized views and their changelog topics: rows derived from the events, until you drop them",
        ),
        (true, "outside the data directory: earlier backups, and freed disk blocks until they are overwritten"),
    ];
    let locations = locations.into_iter().filter(|(applies, _)| *applies).map(|(_, location)| location.to_owned());
    locations.chain(storage.into_iter().flat_map(LocalStorage::copies)).collect()
}
