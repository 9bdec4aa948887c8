//! Converts the parts of a member's report between our types and their Protobuf messages.
//!
//! Each member regularly reports facts that are not in the log, such as the state of its views and the progress of
//! erasures. Members can run different releases, so the messages are defined separately, in `proto/peer.proto`. A new
//! field must be added there, and to its encoder and its decoder. All decoders are here. The report itself is filled in
//! elsewhere: in `node_report.rs`, `replica_reports.rs` and `reports.rs`.
//!
//! An *erasure* removes the data of a person, and a *location* (or *place*) is somewhere that stores such data, like a
//! table or a sink. An *ability* says whether the member could run some work, such as a source. A *scavenge* removes
//! deleted events from the disk. A *replica* is the member's copy of a data shard, which is a further Raft group.

use std::time::Duration;

use daybook_handle::{
    Ability, DefinitionId, LocationReport, MemberReport, MissedOffsets, Presence, ReplicaReport, Scavenged, ViewReport,
    Work, WorkKind,
};
use daybook_types::{Lsn, Offset, ShardId, TopicId};

use crate::local_shard::partition_of;
use crate::peer::wire::{CompactedPartition, Report, ReportedAbility, ReportedLocation, ReportedReplica, ReportedView};

pub(crate) fn encode_view((name, view): (String, ViewReport)) -> ReportedView {
    ReportedView {
        name,
        missed_count: view.missed.count,
        missed_checksum: view.missed.checksum,
        presence: view.presence as u32,
        continues_at: view.continues_at.map(|lsn| lsn.0),
        fingerprint: view.fingerprint,
        is_live: view.is_live,
        is_stalled: view.is_stalled,
        has_lost_input: view.has_lost_input,
        has_failing_rows: view.has_failing_rows,
        omits_failing_rows: view.omits_failing_rows,
        lag_records: view.lag_records,
        lag_ms: view.lag_ms,
    }
}

fn decode_view(view: &ReportedView) -> (String, ViewReport) {
    let report = ViewReport {
        missed: MissedOffsets { count: view.missed_count, checksum: view.missed_checksum },
        presence: Presence::from_number(view.presence),
        continues_at: view.continues_at.map(Lsn),
        fingerprint: view.fingerprint,
        is_live: view.is_live,
        is_stalled: view.is_stalled,
        has_lost_input: view.has_lost_input,
        has_failing_rows: view.has_failing_rows,
        omits_failing_rows: view.omits_failing_rows,
        lag_records: view.lag_records,
        lag_ms: view.lag_ms,
    };
    (view.name.clone(), report)
}

pub(crate) fn encode_location(
    LocationReport { place: location, topics, done, reason, is_out_of_reach, rewrites, discards_history }: LocationReport,
) -> ReportedLocation {
    let topic_ids = topics.iter().flat_map(|topic| *topic.as_bytes()).collect();
    let rewritten_topic_id = rewrites.iter().flat_map(|topic| *topic.as_bytes()).collect();
    let discards_history = discards_history.iter().map(|lsn| lsn.0).collect();
    ReportedLocation {
        location,
        topic_ids,
        done: done.0,
        reason,
        is_out_of_reach,
        rewritten_topic_id,
        discards_history,
    }
}

fn decode_location(reported: ReportedLocation) -> LocationReport {
    let ReportedLocation { location, topic_ids, done, reason, is_out_of_reach, rewritten_topic_id, discards_history } =
        reported;
    let topics = topic_ids.as_chunks().0.iter().copied().map(TopicId::from_bytes).collect();
    let rewrites = rewritten_topic_id.first_chunk().copied().map(TopicId::from_bytes);
    let discards_history = discards_history.into_iter().map(Lsn).collect();
    LocationReport { place: location, topics, done: Lsn(done), reason, is_out_of_reach, rewrites, discards_history }
}

pub(crate) fn encode_ability((work, ability): (Work, Ability)) -> ReportedAbility {
    ReportedAbility {
        kind: work.kind as u32,
        definition_created: work.definition.map(|id| id.created.0),
        definition_number: work.definition.map_or(0, |id| id.number),
        ability: ability as u32,
    }
}

/// `None` for what a newer release has added.
fn decode_ability(reported: &ReportedAbility) -> Option<(Work, Ability)> {
    let kind = WorkKind::ALL.into_iter().find(|known| *known as u32 == reported.kind)?;
    let ability = Ability::ALL.into_iter().find(|known| *known as u32 == reported.ability)?;
    let id = |created| DefinitionId { created: Lsn(created), number: reported.definition_number };
    Some((Work { kind, definition: reported.definition_created.map(id) }, ability))
}

pub(crate) fn decode(report: &Report) -> MemberReport {
    let compacted =
        |entry: &CompactedPartition| Some((partition_of(&entry.topic_id, entry.index)?, Offset(entry.offset)));
    MemberReport {
        sources: report.sources.clone().into_iter().collect(),
        abilities: report.abilities.iter().filter_map(decode_ability).collect(),
        places: report.locations.iter().cloned().map(decode_location).collect(),
        in_sync: report.in_sync,
        applied: report.applied_lsn.map(Lsn),
        lag_ms: report.lag_ms,
        silent_for: Duration::from_millis(report.silent_ms),
        is_disk_full: report.is_disk_full,
        obsolete_replicas: report.incarnations.clone().into_iter().collect(),
        compacted: report.compacted.iter().filter_map(compacted).collect(),
        scavenged: Scavenged { ended: Lsn(report.scavenge_ended), finished: Lsn(report.scavenge_finished) },
        views: report.views.iter().map(decode_view).collect(),
        disk_free_bytes: report.disk_free_bytes,
        replicas: report.replicas.iter().map(decode_replica).collect(),
        is_disconnected: report.is_disconnected,
    }
}

fn decode_replica(reported: &ReportedReplica) -> (ShardId, ReplicaReport) {
    let ReportedReplica { shard, record_bytes, disk_bytes, has_leader } = *reported;
    (ShardId(shard), ReplicaReport { record_bytes, disk_bytes, has_leader })
}
