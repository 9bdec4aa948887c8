//! Applies erasures to the files of lost writes.
//!
//! After a promotion, a member of the lost region keeps the records that the new region lacks in a file, until the
//! operator deletes it. If a person is erased meanwhile, that file must lose their data too. This task rewrites it,
//! reports that as one location of the erasure, and shows the files in the metrics.
//!
//! In a *promotion*, a *standby* (a member in a second region) takes over after the primary region has failed, and the
//! writes that it had not received are lost. An *erasure* permanently removes chosen records, usually those of one
//! person. Its *rules* say which records of a topic are removed or changed. It is complete only when each *location*,
//! or place that can have a copy, has reported it as done. A *revocation* is a lost change that took a right away.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use daybook_handle::{Erasure, ErasureRule, Erasures, LocationReport, ShardHandle};
use daybook_types::Offset;
use tokio::task::spawn_blocking;

use super::{FileWriter, LostRecord, LostWrites, files};

const PLACE: &str = "lost writes";
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until the data directory `data` has no such file. New ones appear only before a start.
pub(crate) async fn maintain(data: PathBuf, shard: ShardHandle) {
    let reason = "the saved records are being rewritten".to_owned();
    let mut report = LocationReport { place: PLACE.to_owned(), reason, ..LocationReport::default() };

    while !files(&data).is_ok_and(|files| files.is_empty()) {
        shard.report_locations(PLACE.to_owned(), vec![report.clone()]);
        let erasures = shard.erasures();
        let last = erasures.last_lsn();
        let data = data.clone();

        match spawn_blocking(move || update_all(&data, &erasures)).await.map_err(anyhow::Error::from).flatten() {
            Ok(()) => report.done = last,
            Err(error) => report.reason = format!("{error:#}"),
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }

    shard.report_locations(PLACE.to_owned(), Vec::new());
    set_gauges(0, 0);
}

fn update_all(data: &Path, erasures: &Erasures) -> anyhow::Result<()> {
    let paths = files(data)?;
    let mut revocations = 0;
    for path in &paths {
        let file = LostWrites::open(path)?;
        revocations += file.summary.changes.iter().filter(|change| change.is_revocation).count();

        let new: Vec<_> =
            erasures.iter().filter(|erasure| !file.summary.erased.contains(&erasure.id.as_u128())).collect();
        if !new.is_empty() {
            rewrite(file, &new)?;
        }
    }

    set_gauges(paths.len(), revocations);
    Ok(())
}

fn rewrite(mut file: LostWrites, new: &[&Arc<Erasure>]) -> anyhow::Result<()> {
    file.summary.erased.extend(new.iter().map(|erasure| erasure.id.as_u128()));
    let mut out = FileWriter::create(file.path.clone(), &file.summary)?;

    let mut by_partition = BTreeMap::new();
    while let Some(lost) = file.next_record()? {
        let rules = by_partition.entry(lost.partition).or_insert_with(|| rules_for(&lost, new));
        if let Some(record) = rules.apply(lost.partition, lost.record) {
            out.push(LostRecord { record, ..lost })?;
        }
    }
    Ok(out.finish()?)
}

/// The rules for the whole partition of `lost`. A topic that was itself lost has another id when it is created again.
fn rules_for(lost: &LostRecord, erasures: &[&Arc<Erasure>]) -> Erasures {
    let all = erasures.iter().flat_map(|erasure| &erasure.rules);
    let of_topic = all.filter(|rule| rule.topic == lost.partition.topic || rule.topic_name == lost.topic);
    // A rule normally ends where each partition ended at the erasure. The saved records have the offsets of another
    // history, so here it applies to all of them.
    let unlimited = |rule: &ErasureRule| {
        let ends = (0..=lost.partition.index.0).map(|_| Offset(i64::MAX)).collect();
        ErasureRule { ends, origin_ends: Vec::new(), ..rule.for_predecessor(lost.partition.topic) }
    };
    Erasures::from_iter([Erasure { rules: of_topic.map(unlimited).collect(), ..Erasure::default() }])
}

fn set_gauges(files: usize, revocations: usize) {
    metrics::gauge!("daybook_lost_writes_files").set(files as f64);
    metrics::gauge!("daybook_lost_revocations").set(revocations as f64);
}
