//! Writes a view's changes to a compacted topic. The last record of a key holds its row; a tombstone means that it has
//! none (decision 77).
//!
//! The leader moves the topic from one readable state of the view to a later one. The last record of each state names
//! it, so a new leader continues with the view's changes since then. If that state is unknown or its changes are not
//! retained, the topic is compared with the view. Either way, nothing is written twice, and the view's checkpoints do
//! not depend on the topic.

mod erase;
mod reconcile;
mod rows;
mod writer;

use daybook_query::SqlError;
use daybook_shards::DefinitionKind;
use daybook_sql_catalog::SqlCatalog;
use daybook_types::{Lsn, SchemaType};
use xxhash_rust::xxh3::xxh3_64;

use crate::OwnerVerdict;
use crate::row_codec::EncodedChanges;
use crate::runner::RunError;
use crate::shared::Stop;
use crate::step::cannot_encode;
pub(crate) use erase::{first_records, has_foreign_records};
pub(crate) use rows::ChangelogKey;
use writer::{TopicState, Writer};

/// The changelog topic of a view.
pub(crate) struct Changelog {
    topic: String,
    partitions: i32,
    key: ChangelogKey,
    format: Option<SchemaType>,
    /// `None` while this node does not lead.
    writer: Option<Writer>,
}

impl Changelog {
    /// `partitions` applies if the topic has to be created.
    pub fn new(topic: &str, partitions: i32, key: ChangelogKey, format: Option<SchemaType>) -> Self {
        Self { topic: topic.to_owned(), partitions, key, format, writer: None }
    }

    /// The columns on which the view must keep an index.
    pub fn index(&self) -> Option<Vec<usize>> {
        self.key.needs_index.then(|| self.key.columns.clone())
    }

    /// Call this when the result changes in a way that its history does not record.
    pub fn require_comparison(&mut self) {
        if let Some(writer) = &mut self.writer {
            writer.state.view = None;
        }
    }
}

/// A changelog, and the view whose rows it gets.
pub(crate) struct ChangelogWork<'a> {
    pub runner: &'a crate::runner::Runner,
    pub changelog: &'a mut Option<Changelog>,
    pub codec: &'a crate::row_codec::RowCodec,
    pub dataflow: &'a daybook_dataflow::Dataflow,
    pub position: &'a crate::position::Position,
    pub missed: daybook_shards::MissedOffsets,
    pub is_exact: bool,
}

impl ChangelogWork<'_> {
    /// Follows changes of leadership, and writes what the topic lacks. Call this between steps.
    pub fn sync_changelog(&mut self) -> Result<(), RunError> {
        let Some(changelog) = self.changelog.as_mut() else { return Ok(()) };
        let may_write = self.runner.shared.may_write_changelog();
        let is_allowed = || self.runner.shared.owner_verdict() == OwnerVerdict::Allowed;
        let term = self.runner.shard.leads().filter(|_| may_write && is_allowed()).map(|leadership| leadership.term);
        if term != changelog.writer.as_ref().map(|writer| writer.term) {
            let start = |term| Writer::start(&self.runner.shard, term, changelog, self.codec.schema().fields());
            changelog.writer = term.map(start).transpose()?.flatten();
        }

        self.write_changelog(None)
    }

    /// Brings the topic to the view's position. `step` has the changes after an LSN, if the caller has them.
    pub fn write_changelog(&mut self, step: Option<(Lsn, &EncodedChanges)>) -> Result<(), RunError> {
        let Some(mut changelog) = self.changelog.take() else { return Ok(()) };
        let written = changelog.writer.as_mut().map_or(Ok(()), |writer| self.write_state(writer, &changelog.key, step));

        changelog.writer.take_if(|writer| writer.has_ended);
        *self.changelog = Some(changelog);
        written
    }

    fn write_state(
        &self,
        writer: &mut Writer,
        key: &ChangelogKey,
        step: Option<(Lsn, &EncodedChanges)>,
    ) -> Result<(), RunError> {
        let (shared, lsn) = (&self.runner.shared, self.position.lsn);
        let is_dropped = *shared.stop.borrow() == Stop::Drop;
        if !self.is_exact || lsn < writer.state.lsn || is_dropped || shared.failure_at(lsn).is_some() {
            return Ok(());
        }
        // The position can have passed a revocation since the writer was started.
        if shared.owner_verdict() != OwnerVerdict::Allowed {
            return Ok(());
        }
        if key.needs_index && !shared.kept.read().as_ref().is_some_and(|kept| kept.indexes.is_complete(&key.columns)) {
            return Ok(());
        }

        self.note_derivation(writer)?;

        let state = TopicState { view: Some(self.result_identity(key)), lsn };
        let time = if self.position.time.0 > 0 { self.position.time } else { self.runner.now() };
        let before = writer.begin(state, time);

        let retained;
        let changes = match step {
            _ if before.view != state.view => None,
            Some((after, changes)) if after == before.lsn => Some(changes),
            _ if before.lsn == lsn => return self.erase_history(writer, key),
            _ => {
                retained = self.retained_changes(before.lsn)?;
                retained.as_ref()
            }
        };

        match changes {
            Some(changes) => self.last_rows(key, writer, changes)?.into_iter().try_for_each(|row| writer.push(row))?,
            None => self.reconcile(writer, key, false)?,
        }
        writer.finish()?;
        self.erase_history(writer, key)
    }

    /// The sum of the changes after `lsn`, if they are retained.
    fn retained_changes(&self, lsn: Lsn) -> Result<Option<EncodedChanges>, RunError> {
        let kept = self.runner.shared.kept.read();
        let Some(Ok(changes)) = kept.as_ref().map(|kept| kept.window.after(lsn)) else { return Ok(None) };
        self.codec.combine(changes.map(|change| change.batch.clone()).collect()).map(Some).map_err(cannot_encode)
    }

    /// Views with the same identity have the same records at the same LSN.
    fn result_identity(&self, key: &ChangelogKey) -> u64 {
        let plan = (self.dataflow.fingerprint() ^ self.runner.compiled.definition_hash) as u64;
        let parts = [self.runner.version.0, plan, self.missed.checksum];
        let parts = parts.into_iter().chain(key.columns.iter().map(|column| *column as u64));
        let parts = parts.chain(self.runner.definition.format.map(|format| u64::MAX - format as u64));
        xxh3_64(&Vec::from_iter(parts.flat_map(u64::to_be_bytes)))
    }
}

/// Fails if a view other than `name` writes to `topic`. Each would delete the rows of the other.
pub(crate) fn refuse_second_writer(topic: &str, name: &str, definitions: &SqlCatalog) -> Result<(), SqlError> {
    let views = definitions.of_kind(DefinitionKind::MaterializedView);
    let others = views.filter(|view| view.name != name && view.future_name().is_none());
    let mut topics = others.filter_map(|view| view.view().ok()?.options.get("topic"));
    if topics.all(|other| other != topic) {
        return Ok(());
    }

    Err(SqlError::invalid_parameter(format!("topic: another view already writes to \"{topic}\""))
        .with_hint("choose another topic, or replace that view; daybook.views shows the topic of each view"))
}
