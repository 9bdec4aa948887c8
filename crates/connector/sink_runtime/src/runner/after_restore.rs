//! Keeps a sink from undoing newer writes in its target after Daybook was restored from a backup.
//!
//! Suppose that a backup has 100 rows of a captured table, and that the database and the target now have 1,000. After
//! the restore, making the target equal to that table would delete 900 correct rows. So the sink first waits until its
//! sources have caught up. If no source can bring the lost writes back, the target is their only copy, and the sink
//! waits for an operator.
//!
//! A *captured* table is one that a source copies from a database. A *load* sends all rows of the input, and deletes
//! the other rows of the target. The log sets `restored_ends` in the state of a sink if a restore has lost entries
//! since the sink last stored its progress.
//!
//! These are methods of [`Runner`] (`runner.rs`), which connects one sink to its target. `sink` is the definition, in
//! which `reloads` counts the statements `ALTER SINK … RELOAD`. The *basis* of a table in the log has that count as of
//! its last load. `log` reads the stored state of the sink, and `report` shows a state to users. A *plan* says how one
//! table is read, and from which `topics`. `Fault::Incomplete` starts the next attempt without a report. A *promotion*
//! makes a standby the primary, and can lose the latest entries as a restore does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use daybook_connector_statements::sink::SinkState;
use daybook_connector_statements::source::{Polled, SourceControl};
use daybook_handle::{CLOCK_TOPIC, ShardClient};
use daybook_types::TopicId;
use daybook_view::{SinkFeed, SinkPlan};
use tokio::time::sleep;

use super::{FAILED_PAUSE, Runner, id_of};
use crate::fault::Fault;
use crate::progress::{DeliveryProgress, from_json};
use crate::table_progress::StoredTables;
use crate::writer::Connection;

/// The pause between two questions to a source.
const SOURCE_INTERVAL: Duration = Duration::from_millis(100);

impl Runner {
    /// After a restore, waits until the captured inputs have everything that their databases have now.
    pub(super) async fn wait_for_sources(&mut self, plans: &[SinkPlan]) -> Result<(), Fault> {
        let Some(control) = self.environment.sources.clone() else { return Ok(()) };
        if !self.protects_target(plans)? {
            return Ok(());
        }

        let mut inputs = BTreeMap::<String, BTreeSet<String>>::new();
        let topics = plans.iter().flat_map(|plan| &plan.topics);
        for (source, topic) in topics.filter_map(|topic| captured(&self.log.shard, *topic)) {
            inputs.entry(source).or_default().insert(topic);
        }

        // A sink that appends would send all its records a second time.
        let has_upserts = plans.iter().all(|plan| matches!(plan.feed, SinkFeed::View(_)));
        let remedy = if has_upserts { "run ALTER SINK … RELOAD" } else { "drop the source" };
        for (source, topics) in inputs {
            self.wait_for_source(&*control, &source, &topics, remedy).await?;
        }
        Ok(())
    }

    /// The indexes of the tables whose target can have commits that a restore has lost, and whose input no source can
    /// bring back. `found` is the position that the target stores, and the progress in the log `is_behind` it if the
    /// log does not know that commit. A target that stores no position is always assumed to have such commits. If
    /// its sink never loads, it has no load to refuse, and `writer/resume.rs` reports the possible difference instead.
    pub(super) fn tables_with_lost_writes(
        &self,
        connection: &Connection,
        plans: &[SinkPlan],
    ) -> Result<Vec<usize>, Fault> {
        let delivery = connection.target.delivery();
        if !self.protects_target(plans)? || connection.skips_load && !delivery.stores_position {
            return Ok(Vec::new());
        }

        let progress: DeliveryProgress = from_json(&self.log.stored().progress)?;
        // The clock topic has only the passing of time, so it has no writes to lose.
        let is_recovered = |topic: &TopicId| *topic == CLOCK_TOPIC || captured(&self.log.shard, *topic).is_some();
        let has_lost_writes = |table: &usize| {
            let is_ahead = connection.tables[*table].found.as_ref().is_some_and(|found| progress.is_behind(found));
            (is_ahead || !delivery.stores_position) && !plans[*table].topics.iter().all(is_recovered)
        };
        Ok((0..plans.len()).filter(has_lost_writes).collect())
    }

    /// Never returns. The operator's statement changes the definition, and the supervisor then starts another run.
    pub(super) async fn wait_for_operator(&mut self, reason: String) {
        loop {
            self.report(SinkState::Failed, reason.clone(), false).await;
            sleep(FAILED_PAUSE).await;
        }
    }

    /// Whether the sink has not written since a restore, and no user has asked for a load. A topic of this cluster needs no
    /// protection, because it was restored together with the input.
    fn protects_target(&self, plans: &[SinkPlan]) -> Result<bool, Fault> {
        let stored = self.log.stored();
        if stored.restored_ends.is_none() || self.sink.written_topic().is_some() {
            return Ok(false);
        }

        let tables = StoredTables::read(&stored)?;
        let loaded = plans.iter().filter_map(|plan| tables.get(id_of(plan)).basis).map(|basis| basis.reloads).max();
        Ok(loaded.unwrap_or(0) == self.sink.reloads)
    }

    async fn wait_for_source(
        &mut self,
        control: &dyn SourceControl,
        source: &str,
        topics: &BTreeSet<String>,
        remedy: &str,
    ) -> Result<(), Fault> {
        let reason = format!(
            "after a restore or a promotion, the sink writes only when source \"{source}\" has caught up and has compared its \
             tables; daybook.sources and daybook.source_tables show the progress. If the database is gone, {remedy}"
        );

        let mut since = Instant::now();
        loop {
            self.report(SinkState::Waiting, reason.clone(), false).await;
            if let Polled::Reached(caught_up) =
                control.catch_up(source, since.elapsed()).await.map_err(|_| Fault::Incomplete)?
            {
                if caught_up.unfinished.iter().all(|table| !topics.contains(&table.topic)) {
                    self.log.shard.wait_applied(caught_up.lsn).await;
                    return Ok(());
                }
                // The source has caught up, but is still copying or comparing one of our tables. It answers for the
                // time `since`, so that time must advance before it can report the end of that work.
                since = Instant::now();
            }

            if self.log.shard.definitions().get(source).is_none() {
                return Err(Fault::Incomplete);
            }
            sleep(SOURCE_INTERVAL).await;
        }
    }
}

/// The source that captures a table into this topic, and the name of the topic.
fn captured(shard: &ShardClient, topic: TopicId) -> Option<(String, String)> {
    let name = shard.catalog().topic_by_id(topic)?.name.to_string();
    Some((shard.capturing_source(name.clone())?, name))
}
