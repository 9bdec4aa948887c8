//! `INTO WEBHOOK`: the target that sends one signed HTTP request for each change, at least once
//! (`docs/reference/sinks/webhook.md`).
//!
//! The changes of one key are sent in order, and those of different keys concurrently. The receiver stores no position,
//! so the sink continues from the one in the log, and can repeat requests after a crash.
//!
//! An appended row always has the same id. An upsert gets a new id with each version: a receiver that ignored a repeated
//! upsert could keep an older value that was sent between the two.
//!
//! A *load* sends all rows again. Its end is announced by the event `load.completed`, after which the receiver can
//! delete the rows with older versions. That event lists as `kept` the keys whose new rows were refused (*parked*).
//!
//! A sink either *appends* rows, or sends *upserts* and deletes by key. The *version* increases with each write of the
//! sink. The *origin* of an appended row is the partition and the offset from which it comes.
//!
//! With `format = 'request'`, the columns of a row describe its request instead (`row_requests.rs`). If they choose its
//! address, one receiver must not stop the others (`many_receivers.rs`, `public_addresses.rs`).

mod many_receivers;
mod public_addresses;
mod row_requests;
mod sign_and_send;

use std::collections::HashMap;
use std::time::Duration;

use async_trait::async_trait;
use daybook_connector_api::sink::target_names::fill_template;
use daybook_connector_api::sink::{
    Delivery, Epoch, RefusedRow, SeparateTargets, ServerOption, SinkBatch, SinkPosition, SinkTableName, Target,
    TargetError, TargetGroup, TargetKind, TargetOptions, TargetSpec, WriteVersion,
};
use daybook_types::PartitionIndex;
use daybook_value::{EncodeError, JsonRows};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use uuid::Uuid;

use self::many_receivers::Receivers;
use self::row_requests::{RequestColumns, SECRET_COLUMNS};
use self::sign_and_send::{Endpoint, Message, is_request_format};

pub const KIND: TargetKind = TargetKind {
    names: &["webhook"],
    keeps_earlier_rows: true,
    options: &["path", "format", "concurrency", "timeout", "changes"],
    tuning_options: &["concurrency", "timeout", "changes"],
    address_options: &["url", "allow_networks"],
    server_options: &[ServerOption::Url("url")],
    location_options: &["url"],
    position_option: None,
    secret_options: &["secret", "authorization"],
    name_target,
    targets,
    local_path: |_| None,
    connect: |specs| Box::pin(connect(specs)),
    sign_in: |spec| Box::pin(sign_in(spec)),
};

/// Each event names its table, so all tables can share a path.
fn name_target(options: &mut TargetOptions, _sink: &str, name: &SinkTableName) -> Result<(), TargetError> {
    let is_template = options.get("path").is_some_and(|path| path.contains('{'));
    if is_template { fill_template(options, "path", "", name) } else { Ok(()) }
}

/// The paths to which the sink writes, which its stored connection must allow. Without the option `path`, the list is
/// empty, because the URL itself is always allowed. Rows that choose their address can reach any path after it.
fn targets(spec: &TargetSpec) -> Result<Vec<String>, TargetError> {
    let path = sign_and_send::path_in(&spec.options)?;
    if RequestColumns::of(spec)?.is_some_and(|columns| columns.choose_receiver()) {
        return Ok(vec![path.map_or_else(|| "*".to_owned(), |path| format!("{path}/*"))]);
    }
    Ok(Vec::from_iter(path.map(str::to_owned)))
}

/// A failure repeats the whole batch.
const BATCH_ROWS_MAX: usize = 256;

struct Webhook {
    spec: TargetSpec,
    endpoint: Endpoint,
    delivery: Delivery,
    /// Only with `format = 'request'`.
    columns: Option<RequestColumns>,
    /// Only if the rows choose their addresses.
    receivers: Option<Receivers>,
}

/// Rows that must arrive in order, each with its index in the batch.
type Sequence = Vec<(usize, Result<Message, String>)>;

/// What the rows of a sequence have in common. A refused row delays only those with its key.
#[derive(PartialEq, Eq, Hash)]
enum SequenceId {
    Key(String),
    Partition(PartitionIndex),
    /// A row without a key that chooses its address. It waits for no other.
    Row(usize),
}

async fn sign_in(spec: TargetSpec) -> Result<(), TargetError> {
    endpoint_of(&spec)?.with_path(&spec.options)?.ping().await
}

fn endpoint_of(spec: &TargetSpec) -> Result<Endpoint, TargetError> {
    let columns = RequestColumns::of(spec)?;
    Endpoint::new(&spec.name, &spec.options, columns.as_ref().and_then(RequestColumns::allowed_addresses))
}

async fn connect(specs: Vec<TargetSpec>) -> Result<Box<dyn TargetGroup>, TargetError> {
    let options = &specs[0].options;
    let endpoint = endpoint_of(&specs[0])?;
    let delivery = Delivery {
        stores_position: false,
        batch_rows_max: BATCH_ROWS_MAX,
        needs_every_change: sign_and_send::needs_every_change(options)?,
        secret_columns: if is_request_format(options)? { SECRET_COLUMNS } else { &[] },
        ..Delivery::default()
    };

    endpoint.with_path(options)?.ping().await?;

    let connect_table = move |spec: TargetSpec| {
        let endpoint = endpoint.with_path(&spec.options);
        async move {
            let columns = RequestColumns::of(&spec)?;
            let receivers = columns.as_ref().filter(|columns| columns.choose_receiver()).map(|_| Receivers::default());
            Ok(Box::new(Webhook { spec, endpoint: endpoint?, delivery, columns, receivers }) as Box<dyn Target>)
        }
    };
    SeparateTargets::connect(specs, connect_table).await
}

#[async_trait]
impl Target for Webhook {
    async fn claim(&mut self, _epoch: Epoch) -> Result<Option<SinkPosition>, TargetError> {
        Ok(None)
    }

    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>, TargetError> {
        let sending =
            Vec::from_iter(self.sequences(batch)?.into_iter().map(|(id, rows)| self.send_in_order(batch, id, rows)));
        // Each of many receivers has its own limit.
        let concurrency = if self.receivers.is_some() { BATCH_ROWS_MAX } else { self.endpoint.concurrency };
        let mut refused = stream::iter(sending).buffer_unordered(concurrency).try_concat().await?;
        self.receivers.iter().for_each(Receivers::forget_unused);

        refused.sort_by_key(|refused| refused.row);
        Ok(refused)
    }

    async fn commit(&mut self, _position: &SinkPosition) -> Result<(), TargetError> {
        Ok(())
    }

    async fn end_load(&mut self, version: WriteVersion, parked: &SinkBatch) -> Result<(), TargetError> {
        if self.columns.is_some() {
            return Ok(());
        }

        let keys = parked.json_of(&self.spec.key)?;
        let kept = Vec::from_iter((0..parked.rows.num_rows()).filter_map(|row| keys.object(row).ok()));

        let identity = version_field(version);
        let fields = format!(r#"{identity},"kept":[{}]"#, kept.join(","));
        self.endpoint.deliver_notice(&self.message("load.completed", &identity, &fields)).await
    }

    fn load_commit_interval(&self) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    fn delivery(&self) -> Delivery {
        self.delivery
    }
}

impl Webhook {
    /// By key or, without one, by the partition that the rows come from.
    ///
    /// Their order is random. Rows that fail often have adjacent keys, and many failures in succession count as an outage.
    fn sequences(&self, batch: &SinkBatch) -> Result<HashMap<SequenceId, Sequence>, TargetError> {
        let keys = batch.json_of(&self.spec.key)?;
        let rows = batch.json()?;
        let requests = self.columns.as_ref().map(|columns| columns.of_batch(batch, &self.endpoint)).transpose()?;
        let id_column = self.columns.as_ref().and_then(RequestColumns::id_index);
        let given_ids = batch.json_of(id_column.as_slice())?;

        let mut sequences = HashMap::<_, Sequence>::new();
        // A deleted row has no values from which a request could be made.
        for row in (0..batch.rows.num_rows()).filter(|row| requests.is_none() || !batch.deletes[*row]) {
            let has_key = self.spec.key.iter().any(|column| batch.rows.column(*column).is_valid(row));
            let sequence = match batch.origins.get(row).filter(|_| !has_key) {
                Some(_) if self.receivers.is_some() => SequenceId::Row(row),
                Some(origin) => SequenceId::Partition(origin.partition),
                None => SequenceId::Key(keys.object(row).unwrap_or_default()),
            };
            let message = match &requests {
                Some(requests) => {
                    let given = id_column.filter(|column| batch.rows.column(*column).is_valid(row));
                    let identity = if given.is_some() { given_ids.object(row) } else { identity(batch, &keys, row) };
                    identity
                        .map_err(|error| error.to_string())
                        .and_then(|identity| requests.message(row, self.id_of(&identity)))
                }
                None => self.change(batch, &keys, &rows, row).map_err(|error| error.to_string()),
            };
            sequences.entry(sequence).or_default().push((row, message));
        }
        Ok(sequences)
    }

    fn change(&self, batch: &SinkBatch, keys: &JsonRows, rows: &JsonRows, row: usize) -> Result<Message, EncodeError> {
        let data = || rows.object(row).map(|object| format!(r#","data":{object}"#));
        let identity = identity(batch, keys, row)?;
        Ok(match batch.deletes[row] {
            _ if !batch.origins.is_empty() => self.message("row.appended", &identity, &data()?),
            true => self.message("row.deleted", &identity, &identity),
            false => self.message("row.upserted", &identity, &format!("{identity}{}", data()?)),
        })
    }

    /// Each of `fields` starts with a comma.
    fn message(&self, event_type: &str, identity: &str, fields: &str) -> Message {
        Message::new(self.id_of(identity), event_type, &self.spec.name, &format!("{}{fields}", self.table_fields()))
    }

    fn id_of(&self, identity: &str) -> Uuid {
        Uuid::new_v5(&self.spec.id, format!("{}{identity}", self.table_fields()).as_bytes())
    }

    fn table_fields(&self) -> String {
        let fields =
            |name: &SinkTableName| format!(r#","schema":{},"table":{}"#, json!(name.schema), json!(name.table));
        self.spec.table.name.as_ref().map(fields).unwrap_or_default()
    }

    async fn send_in_order(
        &self,
        batch: &SinkBatch,
        id: SequenceId,
        rows: Sequence,
    ) -> Result<Vec<RefusedRow>, TargetError> {
        let shares_key = matches!(id, SequenceId::Key(_));

        let mut refused = Vec::new();
        for (row, message) in rows {
            let is_parked = batch.is_parked.get(row) == Some(&true);
            let reason = match (message, &self.receivers) {
                (Err(reason), _) => Some(reason),
                (Ok(_), _) if shares_key && !refused.is_empty() => Some(RefusedRow::WAITING.to_owned()),
                (Ok(message), None) => self.endpoint.deliver_row(&message, is_parked).await?,
                (Ok(message), Some(receivers)) => {
                    let name = match (batch.append_id(row), &id) {
                        (None, SequenceId::Key(key)) => key.clone(),
                        (origin, _) => origin.unwrap_or_default(),
                    };
                    receivers.deliver(&self.endpoint, name, message).await
                }
            };
            refused.extend(reason.map(|reason| RefusedRow { row, reason }));
        }
        Ok(refused)
    }
}

/// What the id of a request is derived from: the origin of an appended row, or the version and the key of an upsert.
fn identity(batch: &SinkBatch, keys: &JsonRows, row: usize) -> Result<String, EncodeError> {
    let of_upsert = || Ok(format!(r#"{},"key":{}"#, version_field(batch.version), keys.object(row)?));
    batch.append_id(row).map_or_else(of_upsert, Ok)
}

/// A string, because JavaScript rounds such numbers. Its fixed length lets a receiver compare it as text.
fn version_field(version: WriteVersion) -> String {
    format!(r#","version":"{:019}""#, version.0)
}
