//! One Iceberg table as its sink sees it: the metadata, the current files, and the commits to the catalog.
//!
//! The sink stores its owner, its position and its *epoch*, which numbers its connections, in a property of the table.
//! A new connection *claims* the table by storing its epoch. A catalog can make a commit depend on the current
//! snapshot, but not on a property. So a claim also adds an empty snapshot, after which every commit of an earlier
//! writer fails, even one that is already on its way.
//!
//! Other programs can change the table too. This file notices if they have rolled it back or removed all its rows.
//!
//! The *position* says how far the sink has written its input. A *writer* is one connection. A storage that
//! `is_maintained_by_service` is Amazon S3 Tables, which removes unused files itself, and lets no client list or delete
//! them.

use std::io::Cursor;

use arrow::datatypes::SchemaRef;
use daybook_connector_api::sink::{
    Epoch, SinkMode, SinkPosition, TargetError, TargetOptions, TargetSpec, WriteVersion,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use super::catalog::Catalog;
use super::create_and_alter_table;
use super::data_file::Content;
use super::live_files::LiveFiles;
use super::metadata::{Metadata, Snapshot};
use super::snapshot::{self, Change};
use crate::Result;
use crate::blocking::Requests;
use crate::storage::Storage;

pub(super) const OWNER_PROPERTY: &str = "daybook.sink";
const STATE_PROPERTY: &str = "daybook.state";
/// In the summary of each snapshot of a sink. Empty if there is no position.
pub(super) const POSITION_PROPERTY: &str = "daybook.position";

pub(super) struct IcebergTable {
    pub spec: TargetSpec,
    catalog: Catalog,
    pub metadata: Metadata,
    pub schema: SchemaRef,
    pub files: LiveFiles,
    /// What the next commit stores.
    pub state: IcebergState,
    pub storage: Storage,
    storage_options: TargetOptions,
    pub requests: Requests,
}

/// A table property, because snapshots expire.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct IcebergState {
    epoch: Epoch,
    /// Names the directory of one connection's files.
    writer: Uuid,
    /// The number of the writer's last file. Files with higher numbers are not committed.
    files: u64,
    /// Of the writer's last snapshot.
    sequence_number: i64,
    /// When all rows were last replaced.
    pub load: WriteVersion,
    pub position: Option<SinkPosition>,
    /// Whether the writer's last snapshot has a data file.
    #[serde(default)]
    has_data: bool,
    /// Whether another program has removed all data files, and the runtime of the sink has not been told yet.
    #[serde(default)]
    pub was_emptied: bool,
}

impl IcebergTable {
    pub(super) fn open(spec: TargetSpec, requests: Requests) -> Result<Self> {
        let mut catalog = Catalog::connect(&spec, &requests)?;
        let loaded = create_and_alter_table::prepare(&mut catalog, &spec, &requests)?;
        let storage_options = catalog.storage_options(&loaded);
        let metadata = loaded.metadata;

        let storage = Storage::connect(metadata.directory(), &spec, &storage_options, &requests)?;
        if !storage.is_maintained_by_service() {
            let probe = format!("{}/data/{}.check", metadata.directory(), Uuid::new_v4());
            storage.put(&probe, Cursor::new(b"1"))?;
            storage.delete([probe])?;
        }

        let schema = metadata.schema()?.to_arrow()?;
        let files = LiveFiles::default();
        let state = IcebergState::default();
        Ok(Self { spec, catalog, metadata, schema, files, state, storage, storage_options, requests })
    }

    /// Checks the credentials for the catalog, and those for the storage if the table exists.
    pub(super) fn sign_in(spec: &TargetSpec, requests: &Requests) -> Result<()> {
        let mut catalog = Catalog::connect(spec, requests)?;
        let Some(loaded) = catalog.load()? else { return Ok(()) };

        let directory = loaded.metadata.directory();
        Storage::connect(directory, spec, &catalog.storage_options(&loaded), requests)?.sign_in(directory)
    }

    pub(super) fn claim(&mut self, epoch: Epoch) -> Result<()> {
        let earlier = self.reload(epoch)?;
        self.state = IcebergState { epoch, writer: Uuid::new_v4(), files: 0, ..earlier.clone() };
        if self.is_rolled_back() {
            // A sink that appends continues at its last snapshot that remains. A sink of upserts gets no position, and
            // so sends all rows again, because its index of keys does not have the rows that came back.
            let snapshot = self.last_own_snapshot().filter(|_| self.spec.mode == SinkMode::Append);
            self.state.position = snapshot.and_then(|own| SinkPosition::decode(&own.summary[POSITION_PROPERTY]).ok());
        } else {
            self.note_emptied();
        }
        self.commit(Change::default())?;
        if self.storage.is_maintained_by_service() {
            return Ok(());
        }

        let directory = self.data_directory(&earlier);
        // The previous writer's files after its last committed number belong to no snapshot.
        let uncommitted = self.storage.list(&directory, &file_name(earlier.files))?;
        let urls = uncommitted.iter().map(|name| format!("{directory}/{name}"));
        self.storage.delete(urls)
    }

    /// Reads the table again, and checks that this writer can continue.
    pub(super) fn refresh(&mut self) -> Result<()> {
        let stored = self.reload(self.state.epoch)?;
        if (stored.writer, stored.sequence_number) != (self.state.writer, self.state.sequence_number)
            || self.is_rolled_back()
        {
            return Err(TargetError::unavailable("the table was set back to an earlier state"));
        }
        self.note_emptied();
        Ok(())
    }

    pub(super) fn commit(&mut self, change: Change) -> Result<()> {
        self.state.has_data = change.added.iter().any(|file| matches!(file.content, Content::Data))
            || self.files.data.keys().any(|file| !change.removed.contains(file));
        let mut snapshot = snapshot::write(self, change)?;
        let position = self.state.position.as_ref().map(SinkPosition::encode);
        snapshot.summary.insert(POSITION_PROPERTY.to_owned(), position.unwrap_or_default());
        self.state.sequence_number = snapshot.sequence_number;

        self.update(vec![
            json!({"action": "add-snapshot", "snapshot": snapshot}),
            json!({"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": snapshot.snapshot_id}),
            self.state_update(),
        ])
    }

    pub(super) fn commit_state(&mut self) -> Result<()> {
        self.update(vec![self.state_update()])
    }

    pub(super) fn update(&mut self, updates: Vec<Value>) -> Result<()> {
        let metadata = self.catalog.commit(&self.metadata, updates)?;
        // The answer can already include a later commit, such as the claim of the next writer.
        self.adopt(metadata, self.state.epoch).map(drop)
    }

    pub(super) fn new_data_url(&mut self) -> String {
        self.state.files += 1;
        format!("{}/{}", self.data_directory(&self.state), file_name(self.state.files))
    }

    fn reload(&mut self, epoch: Epoch) -> Result<IcebergState> {
        let loaded = self.catalog.load()?.ok_or_else(|| TargetError::unavailable("the table was dropped"))?;
        let options = self.catalog.storage_options(&loaded);
        if options != self.storage_options {
            self.storage = Storage::connect(loaded.metadata.directory(), &self.spec, &options, &self.requests)?;
            self.storage_options = options;
        }

        self.adopt(loaded.metadata, epoch)
    }

    /// Makes `metadata` the base of the next commit, and returns the state in it.
    fn adopt(&mut self, metadata: Metadata, epoch: Epoch) -> Result<IcebergState> {
        let stored = metadata
            .properties
            .get(STATE_PROPERTY)
            .map_or(Ok(IcebergState::default()), |text| serde_json::from_str(text));
        let stored = stored.map_err(|error| {
            TargetError::Invalid(format!("the table property {STATE_PROPERTY} is damaged: {error}; use a new table"))
        })?;
        if stored.epoch > epoch {
            return Err(TargetError::Fenced(stored.epoch));
        }

        let definition =
            |of: &Metadata| (of.table_uuid.clone(), of.format_version, of.current_schema_id, of.default_spec_id);
        if definition(&metadata) != definition(&self.metadata) {
            return Err(TargetError::unavailable("the definition of the table has changed"));
        }

        self.metadata = metadata;
        self.files.follow(&self.storage, &self.metadata)?;
        Ok(stored)
    }

    /// Other programs may rewrite files and delete old rows, so only an empty table is certain to have lost rows.
    fn note_emptied(&mut self) {
        if self.state.has_data && self.files.data.is_empty() {
            self.state.has_data = false;
            self.state.was_emptied = true;
        }
    }

    /// Whether the history bypasses the sink's last snapshot. If that has expired, the history has only later ones.
    fn is_rolled_back(&self) -> bool {
        let last = self.state.sequence_number;
        let reached = self.metadata.history().find(|snapshot| snapshot.sequence_number <= last);
        reached.is_some_and(|snapshot| snapshot.sequence_number < last)
    }

    fn last_own_snapshot(&self) -> Option<&Snapshot> {
        self.metadata.history().find(|snapshot| snapshot.is_own())
    }

    fn state_update(&self) -> Value {
        let properties = json!({OWNER_PROPERTY: self.spec.owner(), STATE_PROPERTY: json!(self.state).to_string()});
        json!({"action": "set-properties", "updates": properties})
    }

    fn data_directory(&self, state: &IcebergState) -> String {
        format!("{}/data/{}", self.metadata.directory(), state.writer)
    }
}

fn file_name(number: u64) -> String {
    format!("{number:012}.parquet")
}
