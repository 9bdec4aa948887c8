//! Removes the tombstones that remain in a topic to which a view or a sink writes, after the data of a person was
//! erased from its input.
//!
//! For example, a view writes its changes to a topic, with an email address as the key. After the erasure, the topic
//! gets a tombstone for the row that is gone, and a second erasure (a *follow-up*) removes its earlier values. But the
//! key of the tombstone is still that address. So `remove_tombstones` prepares a third erasure, which removes the
//! tombstones before the offsets at which the follow-up has ended.
//!
//! Consumers first get `delete.retention.ms` to read them, as with compaction. Compaction alone is not enough, because
//! it does not reach the end of an idle topic. `erasure.rs` calls this repeatedly, with a `Survey` that has the
//! present erasures and topics.

use std::collections::BTreeSet;

use daybook_command::Erase;
use daybook_handle::{ErasureRule, LocationReport, Selector};
use uuid::Uuid;

use super::affected::{Survey, before, location_report};
use super::follow_ups::{follow_up, follow_up_id, is_follow_up_of};
use crate::relation::changelog::first_records;
use crate::set::views::Views;

/// The id of a follow-up is derived from its parent erasure and the id of a changelog or a sink. The third erasure uses
/// this constant instead, so its presence in the log shows that the tombstones were removed.
const TOMBSTONES: Uuid = Uuid::nil();

/// Adds the third erasures that are due to `proposals`, and returns a line of the erasure's report for each topic
/// that still waits for one. `with_tombstones` remembers between calls which follow-ups have left any records.
pub(super) fn remove_tombstones(
    views: &Views,
    survey: &Survey,
    with_tombstones: &mut BTreeSet<Uuid>,
    proposals: &mut Vec<Erase>,
) -> Vec<LocationReport> {
    let erasures = &survey.erasures;
    let now = views.shard().now();
    let known = std::mem::take(with_tombstones);

    let mut locations: Vec<LocationReport> = Vec::new();
    for erasure in erasures.iter() {
        let Some(rule) = erasure.rules.first().filter(|rule| is_follow_up_of(erasure, rule.topic.0)) else {
            continue;
        };
        let is_open = erasures.get(follow_up_id(erasure.id, TOMBSTONES)).is_none();
        let Some(topic) = survey.catalog.topic_by_id(rule.topic).filter(|_| is_open) else { continue };

        let retention_ms = topic.settings.delete_retention_ms;
        let is_recent = now.0.saturating_sub(erasure.time.0) < retention_ms;
        if is_recent && (known.contains(&erasure.id) || may_have_records_of(views, rule)) {
            with_tombstones.insert(erasure.id);
        } else {
            let mut tombstones = ErasureRule::new(rule.topic, &rule.topic_name, &[Selector::Tombstones]);
            tombstones.ends.clone_from(&rule.ends);
            // The new erasure repeats the user's latest choice for this topic of which views to keep or rebuild.
            let last = erasures.iter().rfind(|other| other.concerns(rule.topic)).unwrap_or(erasure);
            proposals.push(follow_up(erasure, TOMBSTONES, last, Some(tombstones)));
        }

        if !locations.iter().any(|earlier| earlier.topics == [rule.topic]) {
            let name = format!("tombstones of topic {}", topic.name);
            let reason = format!(
                "consumers have {retention_ms} ms to read them; to wait less, run `daybook topic alter {} --config \
                 delete.retention.ms=MS`",
                topic.name
            );
            locations.push(location_report(name, vec![rule.topic], before(erasure.lsn), &reason));
        }
    }
    locations
}

fn may_have_records_of(views: &Views, rule: &ErasureRule) -> bool {
    let Ok(first) = first_records(views.shard(), rule.topic) else { return true };
    first.iter().any(|(index, record)| rule.ends.get(index.0 as usize).is_some_and(|end| record.offset < *end))
}
