//! `INTO ICEBERG`: the target that writes a sink to an Apache Iceberg table of format version 2, in a REST catalog
//! (`docs/reference/sinks/iceberg.md`).
//!
//! Rows collect in a temporary file, and become Parquet files at a commit. One request to the catalog then adds these
//! files and stores the position of the sink. Data files never change, so an update adds the new row, and marks the old
//! one as deleted by its file and row number, which `key_index` finds. After a commit, the sink merges small files and
//! expires old snapshots.
//!
//! The temporary file is the *spool*. A *claim* makes the commits of older writers fail. A *load* sends all rows again,
//! and its commit replaces the earlier files. A row that Iceberg cannot store is *refused*, and the runtime retries it
//! later.
//!
//! The *runtime* reads the input of the sink, and calls the methods of `BlockingTarget`. In `table`, `files` are the
//! live files of the current snapshot, `state` is what the sink stores in the table for itself, such as its position,
//! and `refresh` reads the commits of other programs. `index.replace` records where the new rows of some keys are, and
//! returns where their old rows were. `index.follow` updates the index from the files of the table.

mod catalog;
mod create_and_alter_table;
mod data_file;
mod deletes;
mod expire_snapshots;
mod kept_rows;
mod key_index;
mod live_files;
mod manifest;
mod merge_files;
mod metadata;
mod partition;
mod schema;
mod snapshot;
mod table;
#[cfg(test)]
mod tests;
mod transform;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use daybook_connector_api::sink::target_names::fill_template;
use daybook_connector_api::sink::{
    ColumnIds, Epoch, RefusedRow, ServerOption, SinkBatch, SinkMode, SinkPosition, SinkTableName, TargetError,
    TargetKind, TargetOptions, TargetSpec, WriteVersion,
};

use self::data_file::{DataFile, FileId};
use self::deletes::Positions;
use self::key_index::{KeyIndex, Location};
use self::partition::{Partition, PartitionTerm};
use self::snapshot::Change;
use self::table::IcebergTable;
use self::transform::Transform;
use crate::blocking::{self, BlockingTarget, Requests};
use crate::parquet_file::ParquetWriter;
use crate::spool::Spool;
use crate::{Result, columns};

/// Each partition needs a file, whose description stays in memory until the commit.
const COMMIT_PARTITIONS_MAX: usize = 10_000;

pub const KIND: TargetKind = TargetKind {
    names: &["iceberg"],
    keeps_earlier_rows: true,
    options: &["table", "location", "partition_by", "commit_interval", "snapshot_retention", "overwrite"],
    tuning_options: &["partition_by", "commit_interval", "snapshot_retention", "overwrite"],
    address_options: &[
        "catalog",
        "warehouse",
        "client_id",
        "oauth_url",
        "scope",
        "endpoint",
        "region",
        "access_key_id",
        "azure_account",
        "auth",
        "signing_name",
    ],
    server_options: &[ServerOption::Url("catalog"), ServerOption::Url("endpoint"), ServerOption::Url("oauth_url")],
    location_options: &["table"],
    position_option: None,
    secret_options: &[
        "token",
        "client_secret",
        "secret_access_key",
        "session_token",
        "google_credentials",
        "google_token",
        "azure_account_key",
        "azure_sas_token",
    ],
    name_target,
    targets,
    local_path: |_| None,
    connect: blocking::connect::<Iceberg>,
    sign_in: blocking::sign_in::<Iceberg>,
};

fn name_target(options: &mut TargetOptions, _sink: &str, name: &SinkTableName) -> Result<()> {
    fill_template(options, "table", "{schema}.{table}", name)?;
    if options.get("location").is_some() {
        fill_template(options, "location", "", name)?;
    }
    Ok(())
}

fn targets(spec: &TargetSpec) -> Result<Vec<String>> {
    // The catalog derives a path from the name.
    let table = spec.options.required("table")?;
    table.split('.').try_for_each(|part| daybook_connector_api::sink::target_names::check_path("table", part))?;

    let location = spec
        .options
        .get("location")
        .map(|url| daybook_connector_api::sink::target_names::files_below("location", url))
        .transpose()?;
    Ok([table.to_owned()].into_iter().chain(location).collect())
}

struct Iceberg {
    table: IcebergTable,
    partitioning: Vec<PartitionTerm>,
    snapshot_retention: Option<Duration>,
    /// For upserts, from the first write.
    index: Option<KeyIndex>,
    spool: Spool<Partition>,
    pending: Pending,
}

/// What the next commit contains.
#[derive(Default)]
struct Pending {
    /// Whether the commit removes all earlier files.
    is_replacing: bool,
    partitions: BTreeSet<Partition>,
    /// The URL and the number of rows of each file in the spool.
    spooled: BTreeMap<Partition, (String, u64)>,
    stored: Vec<DataFile>,
    /// Of the spooled and the stored files.
    ids: HashSet<FileId>,
    deletes: HashMap<FileId, Positions>,
}

impl BlockingTarget for Iceberg {
    fn sign_in(spec: &TargetSpec, requests: &Requests) -> Result<()> {
        IcebergTable::sign_in(spec, requests)
    }

    fn connect(spec: TargetSpec, requests: Requests) -> Result<Self> {
        let snapshot_retention = spec.options.duration("snapshot_retention")?;
        let spool = Spool::new(&spec)?;
        let table = IcebergTable::open(spec, requests)?;

        let partitioning = table.metadata.partitioning()?;
        Ok(Self { table, partitioning, snapshot_retention, index: None, spool, pending: Pending::default() })
    }

    fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>> {
        self.table.claim(epoch)?;
        // A sink that fails repeatedly adds a snapshot with each claim.
        expire_snapshots::expire_snapshots(&mut self.table, self.snapshot_retention)?;
        Ok(self.table.state.position.clone())
    }

    fn begin_load(&mut self, version: WriteVersion) -> Result<bool> {
        // Into an empty table, a load is a series of ordinary upserts.
        self.table.refresh()?;
        let is_replacing = !self.table.files.data.is_empty();

        self.spool.clear()?;
        self.pending = Pending { is_replacing, ..Pending::default() };
        self.table.state.load = version;
        self.table.state.was_emptied = false;
        self.index = None;
        Ok(is_replacing)
    }

    fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>> {
        self.open_index()?;
        let (rows, mut refusals) = columns::convert(&columns::without_deleted_values(batch, &self.table.spec.key)?)?;
        schema::refuse_nulls(&rows, &self.table.schema, &batch.deletes, &mut refusals);

        let mut partitions = partition::split(&self.partitioning, &rows, &batch.deletes, &mut refusals)?;
        // An appended row must not overtake a refused row with its key, so it is refused too.
        columns::keep_order(&batch.order_keys, &mut refusals);
        partitions.values_mut().for_each(|indexes| indexes.retain(|row| !refusals.contains_key(row)));

        let mut locations = vec![None; rows.num_rows()];
        for (partition, indexes) in partitions.into_iter().filter(|(_, indexes)| !indexes.is_empty()) {
            self.count_partition(&partition)?;
            let (url, count) =
                self.pending.spooled.entry(partition.clone()).or_insert_with(|| (self.table.new_data_url(), 0));
            let file = FileId::of(url);
            for (&row, position) in indexes.iter().zip(*count..) {
                locations[row] = Some(Location { file, position });
            }

            *count += indexes.len() as u64;
            self.pending.ids.insert(file);
            self.spool.push(partition, &columns::select(&rows, &indexes)?)?;
        }

        if let Some(index) = &self.index {
            let changes = locations.into_iter().enumerate().filter(|(row, _)| !refusals.contains_key(row));
            for old in index.replace(&rows, changes, &self.pending.ids)? {
                self.pending.deletes.entry(old.file).or_default().insert(old.position);
            }
        }

        if self.spool.is_full() {
            self.store_files()?;
        }
        Ok(columns::refused_rows(batch, refusals))
    }

    /// Keeps the earlier rows of the keys whose new rows a load could not write. Its commit removes all earlier files,
    /// so these rows are copied. The key index reads the copies afterwards.
    fn keep(&mut self, keys: &SinkBatch) -> Result<()> {
        self.open_index()?;
        let Some(index) = &self.index else { return Ok(()) };

        let (rows, refusals) = columns::convert(&keys.rows)?;
        let storable = Vec::from_iter((0..rows.num_rows()).filter(|row| !refusals.contains_key(row)));
        let wanted = index.unknown_keys(&columns::select(&rows, &storable)?)?;

        self.pending.stored.extend(kept_rows::copy(&mut self.table, index, wanted)?);
        Ok(())
    }

    fn commit(&mut self, position: &SinkPosition) -> Result<()> {
        self.store_files()?;
        self.table.state.position = Some(position.clone());
        let Pending { is_replacing, stored, ids, deletes, .. } = std::mem::take(&mut self.pending);

        let removed = if is_replacing { self.table.files.all().map(DataFile::id).collect() } else { HashSet::new() };
        let mut change = Change { added: stored, removed, keeps_rows: false };
        deletes::write_files(&mut self.table, deletes, &mut change)?;
        if change.added.is_empty() && change.removed.is_empty() {
            return self.table.commit_state();
        }

        self.table.commit(change)?;
        if let Some(index) = &mut self.index {
            index.follow(&self.table, &ids)?;
        }

        merge_files::merge_files(&mut self.table, self.index.as_mut())?;
        expire_snapshots::expire_snapshots(&mut self.table, self.snapshot_retention)
    }

    fn column_ids(&self) -> Option<ColumnIds> {
        ColumnIds::of(&self.table.spec).map(|_| create_and_alter_table::stored_ids(&self.table.metadata))
    }

    fn check_idle(&mut self) -> Result<()> {
        self.refresh()?;
        expire_snapshots::expire_snapshots(&mut self.table, self.snapshot_retention)
    }

    fn take_loss(&mut self) -> Option<String> {
        std::mem::take(&mut self.table.state.was_emptied).then(|| "another program has emptied the table".to_owned())
    }
}

impl Iceberg {
    /// Fails if the table is partitioned by a column with too many values, such as its key.
    fn count_partition(&mut self, partition: &Partition) -> Result<()> {
        if self.partitioning.iter().all(|term| matches!(term.transform, Transform::Time(_))) {
            return Ok(());
        }

        self.pending.partitions.insert(partition.clone());
        if self.pending.partitions.len() > COMMIT_PARTITIONS_MAX {
            return Err(TargetError::Invalid(format!(
                "the rows of one commit belong to more than {COMMIT_PARTITIONS_MAX} partitions; set partition_by to \
                 fewer values, as in bucket(16, c)"
            )));
        }
        Ok(())
    }

    fn open_index(&mut self) -> Result<()> {
        if self.index.is_some() || self.table.spec.mode == SinkMode::Append {
            return Ok(());
        }

        self.index = Some(KeyIndex::open(&self.table)?);
        self.refresh()
    }

    /// Follows the commits of other programs, and renews the credentials that the catalog has issued.
    fn refresh(&mut self) -> Result<()> {
        self.table.refresh()?;
        if self.pending.is_replacing {
            return Ok(());
        }

        let exists = |file| self.pending.ids.contains(file) || self.table.files.data.contains_key(file);
        if !self.pending.deletes.keys().all(exists) {
            return Err(TargetError::unavailable(
                "another program has rewritten files of the table during this commit",
            ));
        }
        self.index.as_mut().map_or(Ok(()), |index| index.follow(&self.table, &HashSet::new()))
    }

    fn store_files(&mut self) -> Result<()> {
        self.refresh()?;

        let table = &self.table;
        for (partition, (url, _)) in std::mem::take(&mut self.pending.spooled) {
            let mut writer = ParquetWriter::new(&table.schema, &table.spec.scratch_directory)?;
            for rows in self.spool.batches(&partition) {
                writer.write(&schema::by_name(&rows?, &table.schema)?)?;
            }
            self.pending.stored.push(DataFile::store(writer, table, url, (table.metadata.default_spec_id, partition))?);
        }
        self.spool.clear()
    }
}
