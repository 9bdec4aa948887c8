//! `INTO CLICKHOUSE`: a `ReplacingMergeTree`, over HTTP. See docs/reference/sinks/clickhouse.md and decision 100.
//!
//! Every row has a key and a version, so a repeated or late insert does not change what `FINAL` returns. The position is
//! stored after the rows, and in the same way.

mod client;
mod renamed_key;
mod table;
mod types_and_row_binary;
mod widening;

use std::time::Duration;

use async_trait::async_trait;
use bytes::{BufMut, BytesMut};
use daybook_connector_api::sink::target_names::{fill_template, qualified_table};
use daybook_connector_api::sink::{
    ColumnIds, Epoch, RefusedRow, SeparateTargets, SinkBatch, SinkMode, SinkPosition, Target, TargetError, TargetGroup,
    TargetKind, TargetSpec, WriteVersion,
};
use daybook_value::Cells;
use sha2::{Digest, Sha256};

use self::client::{Client, literal};
use self::table::{DELETED, Table, VERSION};

pub const KIND: TargetKind = TargetKind {
    names: &["clickhouse"],
    options: &["database", "table", "commit_interval", "overwrite"],
    address_options: &["url", "user"],
    secret_options: &["password"],
    name_target: |options, _, name| fill_template(options, "table", "{table}", name),
    targets,
    connect: |specs| Box::pin(connect(specs)),
};

fn targets(spec: &TargetSpec) -> Result<Vec<String>, TargetError> {
    let (database, table) = table::names_in(spec);
    Ok(vec![qualified_table(database, table)?])
}

/// Each insert creates a part, which ClickHouse must merge.
const COMMIT_INTERVAL_DEFAULT: Duration = Duration::from_secs(1);
const TABLE_BUFFER_BYTES_MAX: usize = 8 << 20;
const SINK_BUFFER_BYTES_MAX: usize = 32 << 20;
/// The digests of this many keys fit into the default `max_query_size` of 256 KiB.
const STATEMENT_KEYS_MAX: usize = 3000;

struct ClickHouse {
    spec: TargetSpec,
    client: Client,
    table: Table,
    commit_interval: Duration,
    epoch: Epoch,
    /// Encoded rows that are not yet sent.
    buffer: BytesMut,
    buffer_bytes_max: usize,
}

async fn connect(specs: Vec<TargetSpec>) -> Result<Box<dyn TargetGroup>, TargetError> {
    let client = Client::new(&specs[0].options)?;
    let buffer_bytes_max = TABLE_BUFFER_BYTES_MAX.min(SINK_BUFFER_BYTES_MAX / specs.len());
    SeparateTargets::connect(specs, move |spec| ClickHouse::connect(spec, client.clone(), buffer_bytes_max)).await
}

#[async_trait]
impl Target for ClickHouse {
    async fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>, TargetError> {
        self.epoch = epoch;
        let position = self.check_claim().await?;
        self.store_position(WriteVersion::start_of(epoch), &position).await?;

        (!position.is_empty()).then(|| SinkPosition::decode(&position)).transpose()
    }

    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>, TargetError> {
        let cells = batch.cells()?;
        let mut refused = Vec::new();
        let mut starts = Vec::new();
        for row in 0..batch.rows.num_rows() {
            let start = self.buffer.len();
            match self.encode(batch, &cells, row) {
                Ok(()) => starts.push((row, start)),
                Err(reason) => {
                    self.buffer.truncate(start);
                    // A key that cannot be stored is not in the table, so its delete is complete.
                    refused.extend((!batch.deletes[row]).then_some(RefusedRow { row, reason }));
                }
            }
        }

        if self.table.has_constraints {
            refused.extend(self.flush_valid_rows(&starts).await?);
            refused.sort_by_key(|refused| refused.row);
        } else if self.buffer.len() >= self.buffer_bytes_max {
            self.flush().await?;
        }
        Ok(refused)
    }

    async fn commit(&mut self, position: &SinkPosition) -> Result<(), TargetError> {
        self.flush().await?;
        self.table.check_exists(&self.client).await?;
        self.store_position(position.version, &position.encode()).await
    }

    async fn end_load(&mut self, version: WriteVersion, parked: &SinkBatch) -> Result<(), TargetError> {
        self.flush().await?;
        self.keep_rows(parked, version).await?;

        // These deletes are older than the load, so they cannot hide its rows. Of equal versions, the last insert counts.
        let table = &self.table.name;
        let before = version.0.saturating_sub(1);
        let key: String = self.table.key.iter().map(|name| format!("{name}, ")).collect();
        let statement = format!(
            "INSERT INTO {table} ({key}{VERSION}, {DELETED}) SELECT {key}{before}, 1 FROM {table} FINAL WHERE {VERSION} <= {before}"
        );
        self.client.execute_long(statement).await
    }

    fn column_ids(&self) -> Option<ColumnIds> {
        self.table.column_ids.clone()
    }

    fn commit_interval(&self) -> Duration {
        self.commit_interval
    }
}

impl ClickHouse {
    async fn connect(
        spec: TargetSpec,
        client: Client,
        buffer_bytes_max: usize,
    ) -> Result<Box<dyn Target>, TargetError> {
        let commit_interval = spec.options.duration("commit_interval")?.unwrap_or(COMMIT_INTERVAL_DEFAULT);
        let table = Table::prepare(&client, &spec).await?;

        // An insert without rows checks the right to insert.
        client.insert(&table, &[]).await?;
        Ok(Box::new(Self {
            spec,
            client,
            table,
            commit_interval,
            epoch: Epoch::default(),
            buffer: BytesMut::new(),
            buffer_bytes_max,
        }))
    }

    fn encode(&mut self, batch: &SinkBatch, cells: &[Cells], row: usize) -> Result<(), String> {
        let out = &mut self.buffer;
        for (at, (encoding, cells)) in self.table.encodings.iter().zip(cells).enumerate() {
            if batch.deletes[row] && !self.spec.key.contains(&at) {
                encoding.write_default(out);
            } else if let Err(cause) = encoding.write(out, cells, row) {
                return Err(format!("column {}: {cause}", self.spec.schema.field(at).name()));
            }
        }

        out.put_u64_le(batch.version.0);
        out.put_u8(batch.deletes[row].into());
        if self.spec.mode == SinkMode::Append {
            let origin = batch.origins[row];
            types_and_row_binary::write_uuid(out, self.spec.id);
            out.put_u64_le(batch.generation);
            out.put_i64_le(origin.partition.0.into());
            out.put_i64_le(origin.offset.0);
            out.put_u32_le(origin.ordinal);
        }
        Ok(())
    }

    /// Inserts the earlier rows of the keys again with the version of the load, so that they are not stale.
    async fn keep_rows(&self, keys: &SinkBatch, version: WriteVersion) -> Result<(), TargetError> {
        let cells = keys.cells()?;
        let digest_of = |row: usize| {
            // The first byte stands for the constant below, without which an empty key would have no arguments.
            let mut key = BytesMut::from(&[0_u8][..]);
            for &at in &self.spec.key {
                self.table.encodings[at].write(&mut key, &cells[at], row).ok()?;
            }
            let hex = String::from_iter(Sha256::digest(&key[..]).iter().map(|byte| format!("{byte:02X}")));
            Some(literal(&hex))
        };
        let digests = Vec::from_iter((0..keys.rows.num_rows()).filter_map(digest_of));

        let table = &self.table.name;
        let key: String = self.table.key.iter().map(|name| format!(", {name}")).collect();
        for digests in digests.chunks(STATEMENT_KEYS_MAX) {
            let earlier = format!(
                "SELECT * FROM {table} FINAL WHERE {VERSION} < {} \
                 AND hex(SHA256(formatRow('RowBinary', toUInt8(0){key}))) IN ({})",
                version.0,
                digests.join(", ")
            );
            let statement =
                format!("INSERT INTO {table} SELECT * REPLACE ({} AS {VERSION}) FROM ({earlier})", version.0);
            self.client.execute_long(statement).await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), TargetError> {
        self.check_claim().await?;

        let rows = std::mem::take(&mut self.buffer);
        if rows.is_empty() {
            return Ok(());
        }
        // The next connection finds the new constraint, and parks the row.
        self.client
            .insert(&self.table, &rows)
            .await?
            .map_or(Ok(()), |violation| Err(TargetError::Unavailable(violation)))
    }

    /// Halves each refused insert until it finds the rows that violate a constraint.
    async fn flush_valid_rows(&mut self, starts: &[(usize, usize)]) -> Result<Vec<RefusedRow>, TargetError> {
        let buffer = std::mem::take(&mut self.buffer);
        let mut waiting = vec![(starts, buffer.len())];
        let mut refused = Vec::new();

        while let Some((rows @ &[(row, start), ..], end)) = waiting.pop() {
            self.check_claim().await?;
            match self.client.insert(&self.table, &buffer[start..end]).await? {
                None => {}
                Some(reason) if rows.len() == 1 => refused.push(RefusedRow { row, reason }),
                Some(_) => {
                    let (first, second) = rows.split_at(rows.len() / 2);
                    waiting.extend([(second, end), (first, second[0].1)]);
                }
            }
        }
        Ok(refused)
    }

    /// Returns the stored position, or an empty text.
    async fn check_claim(&self) -> Result<String, TargetError> {
        let Table { positions, target, uuid, .. } = &self.table;
        let query = format!(
            "SELECT version, sink, if(uuid = {uuid}, position, '') FROM {positions} FINAL WHERE target = {target}"
        );
        let (version, owner, position): (WriteVersion, String, String) =
            self.client.select(query).await?.pop().unwrap_or_default();

        // Two clusters can choose the same epoch.
        let is_fenced = version.epoch() > self.epoch || version.epoch() == self.epoch && owner != self.spec.owner();
        if is_fenced { Err(TargetError::Fenced(version.epoch())) } else { Ok(position) }
    }

    async fn store_position(&self, version: WriteVersion, position: &str) -> Result<(), TargetError> {
        let Table { positions, target, uuid, .. } = &self.table;
        let values = format!("{target}, {uuid}, {}, {}, {}", literal(&self.spec.owner()), version.0, literal(position));
        self.client
            .execute(format!("INSERT INTO {positions} (target, uuid, sink, version, position) VALUES ({values})"))
            .await
    }
}
