//! Alters the SQL tables of a source when their upstream columns change.
//!
//! The columns always come from the current upstream catalog, as in `CREATE TABLE … FROM SOURCE`, so a source that is
//! behind cannot return a table to an earlier definition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daybook_capture::{CaptureError, SourceContext, Upstream, ensure_table_topic};
use daybook_command::{AlterDefinition, ChangeDefinitions, DefinitionChange};
use daybook_shards::{DefinitionKind, Definitions, ShardClient};
use daybook_source::{CapturedTable, DatabaseSource, TableUsage};
use daybook_sql_catalog::{CatalogItem, CatalogReader, SqlCatalog};
use daybook_types::{Lsn, RulesVersion};
use tokio::sync::watch;
use tracing::info;

use crate::{Changes, Step, Writer};

/// A migration can alter all tables, and each entry makes every reader of the definitions read them again.
const TABLES_PER_ENTRY_MAX: usize = 100;

const COPY_POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct ColumnFollower<'a> {
    upstream: &'a dyn Upstream,
    context: SourceContext,
    source: Arc<DatabaseSource>,
    definitions: watch::Receiver<Arc<Definitions>>,
    catalog: CatalogReader,
    /// The progress of the capture when its columns last changed.
    progress: Bytes,
    /// Tables created up to this LSN were compared with upstream since then.
    compared: Lsn,
    /// The new topics of renamed tables. A table moves to one only when it has all rows.
    awaited: Vec<String>,
}

impl<'a> ColumnFollower<'a> {
    pub fn new(upstream: &'a dyn Upstream, writer: &Writer) -> Self {
        let (context, source, progress) = (writer.context.clone(), Arc::clone(&writer.source), writer.progress());
        let mut definitions = context.shard().watch_definitions();
        definitions.mark_changed();
        let catalog = CatalogReader::new(context.shard().clone().into());
        Self { upstream, context, source, definitions, catalog, progress, compared: Lsn(0), awaited: Vec::new() }
    }

    /// Returns the next step of the capture, once the tables can read its records. Not cancel-safe.
    pub async fn next_step(&mut self, capture: &mut impl Changes) -> Result<Step, CaptureError> {
        let step = {
            let mut next = std::pin::pin!(capture.next());
            loop {
                tokio::select! {
                    biased;
                    // A table can be created from columns that change at the same time.
                    Ok(()) = self.definitions.changed() => self.follow().await?,
                    () = any_copied(&self.context, &self.awaited), if !self.awaited.is_empty() => self.follow().await?,
                    step = &mut next => break step?,
                }
            }
        };
        if let Some(progress) = capture.take_column_change() {
            (self.progress, self.compared) = (progress, Lsn(0));
            self.follow().await?;
        }
        Ok(step)
    }

    /// Updates the tables that were not compared since the last change. Connects upstream only if there are any.
    async fn follow(&mut self) -> Result<(), CaptureError> {
        self.awaited.clear();
        let newest = self.pending(&self.catalog.current()).iter().map(|(table, _)| table.created).max();
        let Some(newest) = newest else { return Ok(()) };
        let upstream = self.upstream.tables(&self.context, &self.progress).await?;
        let definitions = self.catalog.current();
        let latest = definitions.all().map(|definition| definition.altered.0).max().unwrap_or(0);
        let by_name = BTreeMap::from_iter(upstream.iter().map(|found| (&found.name, found)));
        let by_oid = BTreeMap::from_iter(upstream.iter().map(|found| (found.oid, found)));
        let mut views: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for view in definitions.all() {
            view.uses.iter().for_each(|used| views.entry(used).or_default().push(&view.text));
        }

        let mut is_complete = true;
        let mut alterations = Vec::new();
        for (definition, table) in self.pending(&definitions).into_iter().filter(|(table, _)| table.created <= newest) {
            let found = by_name.get(&table.upstream).or_else(|| by_oid.get(&table.oid)).copied();
            let found = found.filter(|found| !found.columns.is_empty());
            if let Some(found) =
                found.filter(|found| found.topic != table.topic && is_being_copied(&self.context, &found.topic))
            {
                self.awaited.push(found.topic.clone());
                is_complete = false;
                continue;
            }
            let name = &definition.name;
            let views = views.remove(name.as_str()).unwrap_or_default();
            let usage = TableUsage { altered: definition.altered.0, latest, views };
            let next = found.map_or_else(|| table.mark_missing(&usage), |found| table.follow(found, &usage));
            let Some(next) = next else { continue };
            if let Some(found) = found {
                match ensure_table_topic(self.context.shard(), &self.source, &found.topic, found.has_key()).await {
                    // The writer meets the same error, and stops the table.
                    Err(error) if error.concerns_table => {
                        is_complete = false;
                        continue;
                    }
                    created => drop(created?),
                }
            }
            let alter = AlterDefinition {
                kind: DefinitionKind::Table,
                name: name.clone(),
                text: definition.text_with(&next.text(name), definition.scope()),
                uses: vec![],
            };
            let condition = DefinitionChange::ExpectId { name: name.clone(), id: definition.id };
            let has_ids = self.context.shard().rules() >= RulesVersion::CLUSTER_OPERATIONS;
            let changes = has_ids.then_some(condition).into_iter().chain([DefinitionChange::Alter(alter)]);
            alterations.push((name.clone(), Vec::from_iter(changes)));
        }

        for together in alterations.chunks(TABLES_PER_ENTRY_MAX) {
            if self.alter(together).await? {
                continue;
            }
            // A refusal means that a table was dropped or renamed meanwhile. That change starts the next comparison.
            for alone in together.chunks(1) {
                is_complete &= self.alter(alone).await?;
            }
        }
        if is_complete {
            self.compared = newest;
        }
        Ok(())
    }

    /// Applies the changes of all these tables, or of none. Returns which.
    async fn alter(&self, tables: &[(String, Vec<DefinitionChange>)]) -> Result<bool, CaptureError> {
        let changes = tables.iter().flat_map(|(_, changes)| changes).cloned().collect();
        let is_applied = self.context.shard().propose(ChangeDefinitions { expected: vec![], changes }).await?.is_ok();
        for (table, _) in tables.iter().filter(|_| is_applied) {
            info!(source = self.source.name, table, "altered the table to match its upstream columns");
        }
        Ok(is_applied)
    }

    fn pending(&self, definitions: &SqlCatalog) -> Vec<(Arc<CatalogItem>, CapturedTable)> {
        let tables = definitions.of_kind(DefinitionKind::Table).filter(|table| table.created > self.compared);
        let captured = tables.filter_map(|table| Some((Arc::clone(table), table.captured()?.clone())));
        captured.filter(|(_, table)| table.source == self.source.first_name()).collect()
    }
}

async fn any_copied(context: &SourceContext, topics: &[String]) {
    while topics.iter().all(|topic| is_being_copied(context, topic)) {
        tokio::time::sleep(COPY_POLL_INTERVAL).await;
    }
}

fn is_being_copied(context: &SourceContext, topic: &str) -> bool {
    let shard = ShardClient::from(context.shard().clone());
    let is_complete = shard.are_complete(vec![topic.to_owned()], shard.applied()) == [true];

    let status = context.status.borrow();
    let table = status.tables.iter().find(|table| table.topic == topic);
    let is_held = status.held_topics.iter().any(|held| held == topic);
    table.is_none_or(|table| !table.is_stopped())
        && (!is_complete || is_held || table.is_some_and(|table| table.copying.is_some()))
}
