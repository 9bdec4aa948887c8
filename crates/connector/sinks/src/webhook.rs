//! HTTP webhooks: one signed request for each change, at least once (`docs/sinks/webhook.md`, decision 97).
//!
//! An appended row always has the same id. An upsert gets a new id with each version: a receiver that ignored a repeated
//! upsert could keep an older value that was sent between the two.

mod endpoint;

use std::collections::BTreeMap;
use std::num::NonZeroU8;

use async_trait::async_trait;
use daybook_sink_target::{
    Epoch, RefusedRow, SinkBatch, SinkPosition, Target, TargetError, TargetKind, TargetSpec, WriteVersion,
};
use daybook_types::PartitionIndex;
use daybook_value::{EncodeError, JsonRows};
use futures::{StreamExt, TryStreamExt, stream};
use uuid::Uuid;

use self::endpoint::{Endpoint, Message};

pub(crate) const KIND: TargetKind = TargetKind {
    names: &["webhook"],
    options: &["path", "concurrency", "timeout"],
    address_options: &["url"],
    secret_options: &["secret", "authorization"],
    targets,
    connect: |spec| Box::pin(connect(spec)),
};

/// The URL itself is always allowed.
fn targets(spec: &TargetSpec) -> Result<Vec<String>, TargetError> {
    Ok(Vec::from_iter(endpoint::path_in(&spec.options)?.map(str::to_owned)))
}

const DEFAULT_CONCURRENCY: usize = 8;
/// A failure repeats the whole batch.
const BATCH_ROWS_MAX: usize = 256;

struct Webhook {
    spec: TargetSpec,
    endpoint: Endpoint,
    concurrency: usize,
}

/// Rows that must arrive in order, each with its index in the batch.
type Sequence = Vec<(usize, Result<Message, String>)>;

/// What the rows of a sequence have in common. A refused row delays only those with its key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SequenceId {
    Key(String),
    Partition(PartitionIndex),
}

async fn connect(spec: TargetSpec) -> Result<Box<dyn Target>, TargetError> {
    let concurrency =
        spec.options.parsed::<NonZeroU8>("concurrency")?.map_or(DEFAULT_CONCURRENCY, |count| count.get().into());
    let webhook = Webhook { endpoint: Endpoint::new(&spec.options)?, concurrency, spec };

    // A receiver may refuse the types that it does not know.
    webhook.endpoint.send(&webhook.message("sink.ping", &Uuid::new_v4().to_string(), "")).await?;
    Ok(Box::new(webhook))
}

#[async_trait]
impl Target for Webhook {
    async fn claim(&mut self, _epoch: Epoch) -> Result<Option<SinkPosition>, TargetError> {
        Ok(None)
    }

    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>, TargetError> {
        let sending = Vec::from_iter(self.sequences(batch)?.into_iter().map(|(id, rows)| self.send_in_order(id, rows)));
        let mut refused = stream::iter(sending).buffer_unordered(self.concurrency).try_concat().await?;

        refused.sort_by_key(|refused| refused.row);
        Ok(refused)
    }

    async fn commit(&mut self, _position: &SinkPosition) -> Result<(), TargetError> {
        Ok(())
    }

    async fn end_load(&mut self, version: WriteVersion, parked: &SinkBatch) -> Result<(), TargetError> {
        let keys = parked.json_of(&self.spec.key)?;
        let kept = Vec::from_iter((0..parked.rows.num_rows()).filter_map(|row| keys.object(row).ok()));

        let identity = version_field(version);
        let fields = format!(r#"{identity},"kept":[{}]"#, kept.join(","));
        self.endpoint.deliver(&self.message("load.completed", &identity, &fields)).await.map(drop)
    }

    fn stores_position(&self) -> bool {
        false
    }

    fn batch_rows_max(&self) -> usize {
        BATCH_ROWS_MAX
    }
}

impl Webhook {
    /// By key or, without one, by the partition that the rows come from.
    fn sequences(&self, batch: &SinkBatch) -> Result<BTreeMap<SequenceId, Sequence>, TargetError> {
        let (keys, rows) = (batch.json_of(&self.spec.key)?, batch.json()?);

        let mut sequences = BTreeMap::<_, Sequence>::new();
        for row in 0..batch.rows.num_rows() {
            let has_key = self.spec.key.iter().any(|column| batch.rows.column(*column).is_valid(row));
            let sequence = match batch.origins.get(row).filter(|_| !has_key) {
                Some(origin) => SequenceId::Partition(origin.partition),
                None => SequenceId::Key(keys.object(row).unwrap_or_default()),
            };
            let message = self.change(batch, &keys, &rows, row).map_err(|error| error.to_string());
            sequences.entry(sequence).or_default().push((row, message));
        }
        Ok(sequences)
    }

    fn change(&self, batch: &SinkBatch, keys: &JsonRows, rows: &JsonRows, row: usize) -> Result<Message, EncodeError> {
        let data = || rows.object(row).map(|object| format!(r#","data":{object}"#));
        if let Some(origin) = batch.append_id(row) {
            return Ok(self.message("row.appended", &origin, &data()?));
        }

        let identity = format!(r#"{},"key":{}"#, version_field(batch.version), keys.object(row)?);
        Ok(match batch.deletes[row] {
            true => self.message("row.deleted", &identity, &identity),
            false => self.message("row.upserted", &identity, &format!("{identity}{}", data()?)),
        })
    }

    /// Each of `fields` starts with a comma. The name of a sink needs no escapes.
    fn message(&self, event_type: &str, identity: &str, fields: &str) -> Message {
        Message {
            id: format!("msg_{}", Uuid::new_v5(&self.spec.id, identity.as_bytes()).simple()),
            body: format!(r#"{{"type":"{event_type}","sink":"{}"{fields}}}"#, self.spec.name).into(),
        }
    }

    async fn send_in_order(&self, id: SequenceId, rows: Sequence) -> Result<Vec<RefusedRow>, TargetError> {
        let shares_key = matches!(id, SequenceId::Key(_));

        let mut refused = Vec::new();
        for (row, message) in rows {
            let reason = match message {
                Err(reason) => Some(reason),
                Ok(_) if shares_key && !refused.is_empty() => Some(RefusedRow::WAITING.to_owned()),
                Ok(message) => self.endpoint.deliver(&message).await?,
            };
            refused.extend(reason.map(|reason| RefusedRow { row, reason }));
        }
        Ok(refused)
    }
}

/// A string, because JavaScript rounds such numbers. Its fixed length lets a receiver compare it as text.
fn version_field(version: WriteVersion) -> String {
    format!(r#","version":"{:019}""#, version.0)
}
