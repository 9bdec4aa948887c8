//! Keeps track of what the PostgreSQL source must report about its tables, besides their rows.
//!
//! These are methods of [`Assembly`] (`assemble_transactions.rs`), which turns the change stream into *steps*, the
//! atomic writes of the source. It calls them for four purposes:
//!
//! - The stream lists the columns of a table before its first change, and after each migration. After
//!   `ALTER TABLE orders ADD note text`, `describe` stores the new list in `described`, where the following changes
//!   find it. It also publishes the list in a topic of the source.
//! - A value can show that a column of Daybook's SQL table must change. If a column `integer[]` gets `{{1},{2}}`, it
//!   needs two dimensions. `measure` and `notice_labels` then set `has_column_change`, which makes the writer update
//!   the SQL tables.
//! - Queries and sinks must not rely on a table whose copy has not ended. `take_topics` gives the next step the list of
//!   complete and incomplete topics, if that differs from the list last `reported`.
//! - A partition can log only the key of an old row, although the stream declares that row as whole. `logs_old_rows`
//!   decides whether an update or a delete can trust the declaration.

use std::sync::Arc;

use daybook_connector_statements::source::TableName;
use daybook_database::{CapturedTopics, Destination, Record, Shape, TableEncoding, Value};
use pg_walstream::ColumnInfo;
use serde_json::json;

use super::Assembly;
use super::children::Relation;
use crate::source::catalog::{CatalogColumn, Identity};
use crate::source::{CaptureError, outbox_gaps};

impl Assembly {
    /// Whether a table was added or removed, or a copy has begun or ended, since the last step.
    pub fn has_unreported_tables(&self) -> bool {
        let Some(reported) = &self.reported else { return true };
        !self.completeness().eq(reported.iter().map(|(name, is_complete)| (name, *is_complete)))
    }

    /// Returns each topic, and whether it has all rows of its table, if the next step must announce a change of that.
    pub(super) fn take_topics(&mut self) -> Option<CapturedTopics> {
        // While more copies follow, `check` can postpone the announcement, because each one lists all tables.
        let is_due = self.progress.tables.check() || self.has_column_change;
        if !is_due || !self.has_unreported_tables() {
            return None;
        }

        self.reported = Some(self.completeness().map(|(name, is_complete)| (name.clone(), is_complete)).collect());
        Some(self.completeness().map(|(name, is_complete)| (self.source.topic_of(name), is_complete)).collect())
    }

    fn completeness(&self) -> impl Iterator<Item = (&TableName, bool)> {
        let known = self.progress.tables.iter();
        known.filter_map(|(oid, table)| Some((&self.tables.get(oid)?.name, table.phase.is_complete())))
    }

    /// Whether an old row that the stream declares as whole really has all columns. PostgreSQL declares that by the
    /// replica identity of the root table, even if the partition has logged only the key. `key_only_until` has the WAL
    /// position up to which that can have happened.
    pub(super) fn logs_old_rows(&self, oid: u32) -> bool {
        let until = self.key_only_until.get(&oid);
        let was_full = until.zip(self.open.as_ref()).is_none_or(|(until, open)| open.commit_lsn > *until);
        self.tables
            .get(&oid)
            .is_none_or(|table| (was_full && table.has_only_full_partitions()) || table.key().is_empty())
    }

    /// Notes a partition that logs only keys. The stream describes a partition directly after its root, so the root is
    /// `last_described`.
    fn note_identity(&mut self, oid: u32, identity: Identity) {
        let root = self.last_described.and_then(|root| self.tables.get(&root)).filter(|root| root.is_partitioned);
        if let Some(root) = root.filter(|_| identity != Identity::Full && !self.tables.contains_key(&oid)) {
            // The end is unknown until the catalog shows that all partitions log whole rows.
            self.key_only_until.insert(root.oid, u64::MAX);
        }
    }

    /// Notes the partitioned tables whose partitions all log whole old rows by now. That holds for the transactions
    /// after `read_at`, the WAL position at which the catalog was read. Call it after each such read.
    pub(super) fn note_full_partitions(&mut self) {
        self.key_only_until.retain(|oid, until| {
            let Some(table) = self.tables.get(oid) else { return false };
            if table.has_only_full_partitions() {
                *until = table.read_at.min(*until);
            }
            true
        });
    }

    /// Notes the *extents* of a row that is emitted: the number of dimensions of each array, which the SQL column must
    /// have.
    pub fn measure(&mut self, table: &TableEncoding, row: &[Value<'_>]) {
        let has_arrays = table.columns.iter().any(|column| matches!(column.shape, Shape::Array { .. }));
        if has_arrays
            && let Some(progress) = self.progress.tables.get(&table.oid)
            && let Some(extents) = crate::source::table::measure(table, row, &progress.extents)
            && let Some(progress) = self.progress.tables.get_mut(&table.oid)
        {
            progress.extents = extents;
            // Reporting a change makes the writer read the columns of all tables.
            let is_as_declared = |column: &CatalogColumn| {
                let measured = progress.extents.get(&column.number);
                measured.is_none_or(|extent| extent.dimensions == column.dimensions.max(1) as usize)
            };
            let known = self.tables.get(&table.oid);
            self.has_column_change |= !known.is_some_and(|known| known.columns.iter().all(is_as_declared));
        }
    }

    /// PostgreSQL does not announce a new label of an enum. Views need its order before they get the first row that has it.
    pub(super) fn notice_labels(&mut self, table: &TableEncoding, row: &[Value<'_>]) {
        for (column, value) in table.columns.iter().zip(row) {
            if let Value::Text(text) = value {
                self.has_column_change |= self.types.notice_label(column.type_oid, text);
            }
        }
    }

    /// The column description of a copied table, unless it was already emitted.
    pub fn describe_copied(&mut self, table: &TableEncoding, lsn: u64) -> Option<Record> {
        let fingerprint = table.fingerprint();
        let progress = self.progress.tables.get_mut(&table.oid)?;
        let is_known = std::mem::replace(&mut progress.described, fingerprint) == fingerprint;
        (!is_known).then(|| self.description(table, lsn))
    }

    /// Processes the description that precedes the first change of a table, and each change of its definition.
    pub(super) fn describe(
        &mut self,
        oid: u32,
        name: TableName,
        identity: Identity,
        columns: &[ColumnInfo],
        lsn: u64,
    ) -> Result<(), CaptureError> {
        self.note_identity(oid, identity);
        // Masks and grants must be current before the columns are examined. A rename of the table is provisional at
        // first, because it can be half of a replacement, and a write under the new name makes it final.
        self.observe_if_changed(oid)?;
        let known_outbox = &mut self.progress.history.outbox;
        if self.source.is_outbox(&name) || known_outbox.as_ref().is_some_and(|outbox| outbox.oid == oid) {
            outbox_gaps::check_running(&mut self.connection, &self.source, known_outbox)?;
        }
        self.progress.lineage.confirm_name(&name);
        let Some(name) = self.captured_name(oid, name) else {
            self.described.insert(oid, None);
            return Ok(());
        };
        let is_outbox = self.source.is_outbox(&name);
        self.types.learn(&mut self.connection, columns.iter().map(|column| column.type_id))?;
        // Each streamed column gets its permanent number from the catalog. The table stops if a mask or a grant keeps
        // its changes from being published.
        let streamed = Arc::new(self.numbered_table(oid, Relation { name, identity, columns: columns.to_vec() })?);
        self.stop_if_withheld(&streamed)?;

        // The stream omits generated columns, but the records have them. A description is published only if it differs
        // from the last published one, whose fingerprint enters the progress at the commit.
        let table = self.with_generated_columns(&streamed)?;
        let fingerprint = table.fingerprint();
        if !is_outbox && self.progress.tables.get(&oid).is_some_and(|known| known.described != fingerprint) {
            let record = self.description(&table, lsn);
            // The user of the transaction has not necessarily altered the table.
            let user = self.part.user.take();
            self.part.push(record);
            self.part.user = user;
            self.open.iter_mut().for_each(|open| open.fingerprints.push((oid, fingerprint)));
        }
        self.described.insert(oid, Some(streamed));
        Ok(())
    }

    /// Describes the current columns of a table, as a record for the source's own topic.
    fn description(&self, table: &TableEncoding, lsn: u64) -> Record {
        let time_ms = self.open.as_ref().map_or(0, |open| open.committed_us / 1000);
        let column = |column: &daybook_database::Column| json!({ "name": column.name, "type": self.types.name(column.type_oid), "key": column.is_key });
        let columns: Vec<_> = table.columns.iter().map(column).collect();
        let TableName { schema, table: name } = &table.name;
        let value = json!({
            "source": self.source.first_name(),
            "lsn": lsn,
            "ts_ms": time_ms,
            "schema": schema,
            "table": name,
            "topic": &*table.topic,
            "columns": columns,
        });
        Record {
            topic: self.source.description_topic().into(),
            key: Some(json!({ "schema": schema, "table": name }).to_string().into()),
            value: Some(value.to_string().into()),
            fields: None,
            columns: None,
            version: Default::default(),
            omitted: None,
            time_ms,
            link: None,
            cause: None,
            is_for_all: false,
            is_beginning: false,
            is_keyed: false,
            destination: Destination::Topic,
        }
    }
}
