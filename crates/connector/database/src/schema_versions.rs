//! Marks each record of a database source with the *schema version* of its table.
//!
//! A record has the column names of the time at which it was written. Each topic therefore has a list of versions in
//! the log, which map names to permanent column ids. With that, a table can read old records after a rename.
//!
//! The code that reads the database knows the columns only by the database's own numbers. Before the writer stores
//! records, this file registers any new list of columns in the log, which assigns the ids and the version.
//!
//! Invariant: the log has a version before any record names it.

use std::collections::HashMap;
use std::sync::Arc;

use daybook_command::RegisterColumns;
use daybook_connector_api::source::CaptureError;
use daybook_handle::ShardClient;
use daybook_types::{ColumnId, SchemaHistory, TableVersion, UpstreamColumns};

use crate::{CaptureStep, Record, StepWriter};

#[derive(Default)]
pub(crate) struct SchemaVersions {
    /// By topic, the columns of its last record.
    last: HashMap<Arc<str>, Registered>,
    /// Whether the SQL tables may have to change for the current *step*, which is one atomic write of the source.
    has_changed: bool,
}

struct Registered {
    columns: Arc<UpstreamColumns>,
    version: TableVersion,
    history: Arc<SchemaHistory>,
}

impl SchemaVersions {
    /// Gives a version to the records of the step, and to the records that its comparisons will build from their
    /// templates. Returns whether a topic has got another version, or a value that older rows have in an added column.
    /// A *comparison* copies a table again, and writes corrections for the rows that differ. `step.described` has the
    /// columns that were just read from the catalog of the database.
    pub async fn assign(&mut self, writer: &mut StepWriter, step: &mut CaptureStep) -> Result<bool, CaptureError> {
        // A topic can be deleted while its table is not captured.
        if step.topics.is_some() {
            self.last.clear();
        }

        for record in &mut step.records {
            let Some(columns) = &record.columns else { continue };
            // An `Arc` compares its address first.
            if let Some(last) = self.last.get_mut(&record.topic).filter(|last| last.columns == *columns) {
                last.stamp(record);
            } else if let Some(mut registered) = self.register(writer, &record.topic, columns, false).await? {
                registered.stamp(record);
                self.last.insert(Arc::clone(&record.topic), registered);
            }
        }

        for template in step.comparisons.iter_mut().filter_map(|table| table.template.as_mut()) {
            if let Some(registered) = self.register(writer, template.topic(), &template.columns, true).await? {
                template.version = registered.version;
            }
        }
        for (topic, columns) in &step.described {
            if writer.context.shard().catalog().topic(topic).is_some() {
                self.register(writer, topic, columns, true).await?;
            }
        }
        Ok(std::mem::take(&mut self.has_changed))
    }

    /// Returns `None` if the writer omits the records of the topic. `is_current` says that the columns were just read
    /// from the database's catalog, whereas those of a record can be older.
    async fn register(
        &mut self,
        writer: &mut StepWriter,
        topic: &str,
        columns: &Arc<UpstreamColumns>,
        is_current: bool,
    ) -> Result<Option<Registered>, CaptureError> {
        if writer.refused.contains(topic) {
            return Ok(None);
        }
        match self.propose(writer, topic, Arc::clone(columns), is_current).await {
            // Only this table stops: the writer omits its records from now on.
            Err(error) if error.concerns_table => writer.refuse(topic, error).map(|()| None),
            registered => registered.map(Some),
        }
    }

    async fn propose(
        &mut self,
        writer: &StepWriter,
        name: &str,
        columns: Arc<UpstreamColumns>,
        is_current: bool,
    ) -> Result<Registered, CaptureError> {
        let has_key = columns.columns.iter().any(|column| column.key_field.is_some());
        let topic = writer.writable_topic(name, has_key).await?.id;
        let shard = ShardClient::from(writer.context.shard().clone());
        let history = shard.schema_history(topic);
        if let Some(version) = history.registered(&columns, is_current) {
            return Ok(Registered { columns, version, history });
        }

        let source = writer.source.name.clone();
        let register = RegisterColumns { source, topic, columns: UpstreamColumns::clone(&columns), is_current };
        let version = writer.context.shard().propose(register).await?.map_err(|refusal| {
            let error = CaptureError::new(format!("cannot store the columns of the topic {name}: {refusal}"));
            error.remedy("Change the source's option \"topic\".").of_table()
        })?;
        self.has_changed |= version != TableVersion::FIRST;
        Ok(Registered { columns, version, history: shard.schema_history(topic) })
    }
}

impl Registered {
    /// Sets the version of a record with these columns, and replaces the names of its omitted columns by their ids.
    fn stamp(&mut self, record: &mut Record) {
        if let Some(equal) = record.columns.take() {
            self.columns = equal;
        }
        record.version = self.version;

        let Some(names) = &record.omitted else { return };
        let names: Vec<String> = serde_json::from_slice(names).expect("a table lists its omitted columns as JSON");
        let ids: Vec<ColumnId> = names.iter().filter_map(|name| self.history.id_in(self.version, name)).collect();
        assert_eq!(ids.len(), names.len(), "a record omits only columns of its version");
        record.omitted = Some(serde_json::to_vec(&ids).expect("numbers become JSON").into());
    }
}
