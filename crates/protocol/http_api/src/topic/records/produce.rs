//! The HTTP route that writes records to a topic.
//!
//! A key or a value is given as text or base64, or as JSON to be encoded with a registered schema. The records are then
//! passed to the Kafka handler, as from a producer with `acks=all`. So there is one batch for each partition, which is
//! accepted or refused as a whole.
//!
//! The `token` in the response names the log entry up to which this node has applied, so a read on any node can wait
//! for these records. A *subject* is a named list of schemas in the registry. `in_turn` runs the encoding on one of a
//! limited number of threads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::extract::{FromRequest, Request};
use axum::http::header;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use daybook_auth::Operation;
use daybook_catalog::Topic;
use daybook_kafka_api::messages::ProduceRequest;
use daybook_kafka_api::messages::produce_request::{PartitionProduceData, TopicProduceData};
use daybook_listen::route::{Client, Json, Path, Problem, State, read_body};
use daybook_listen::run_sized;
use daybook_record::{BatchBuilder, Compression, json_values, partition_of_key};
use daybook_types::{SchemaId, TimestampMs};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::browse::in_turn;
use super::schemas::Codecs;
use crate::topic::kafka::{check, text};
use crate::topic::{Answer, TopicApi, select_partitions};

const RECORDS_MAX: usize = 10_000;
/// With one of these content types, each line of the body is the value of a record.
const JSON_LINES: [&str; 4] =
    ["application/x-ndjson", "application/ndjson", "application/jsonl", "application/x-jsonlines"];
/// The defaults of a schema can make data much larger than the request.
const ENCODED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Selects the partition for those records of a request that have no key.
static REQUESTS: AtomicU32 = AtomicU32::new(0);

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRecords {
    #[schema(min_items = 1, max_items = 10_000)]
    records: Vec<NewRecord>,
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewRecord {
    key: Option<Box<NewData>>,
    value: Option<Box<NewData>>,
    #[serde(default)]
    headers: Vec<NewHeader>,
    /// By default, the partition that Java's producer would choose for the key.
    partition: Option<i32>,
    #[schema(minimum = 0)]
    timestamp_ms: Option<i64>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewHeader {
    name: String,
    value: Option<Box<NewData>>,
}

/// Either `text` or `base64`.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewData {
    text: Option<String>,
    base64: Option<String>,
    /// Encode `text`, which is JSON, with the latest schema of this subject.
    subject: Option<String>,
    /// Encode `text`, which is JSON, with this schema.
    schema_id: Option<i32>,
}

#[derive(Serialize, ToSchema)]
pub struct WrittenRecords {
    /// In the order of the request.
    records: Vec<WrittenRecord>,
    /// A read that is given this token sees the records.
    token: String,
}

#[derive(Serialize, ToSchema)]
struct WrittenRecord {
    partition: i32,
    offset: Option<i64>,
    /// Why this partition has failed, although another has not.
    error: Option<String>,
}

struct Encoder {
    codecs: Codecs,
    bytes: usize,
}

pub async fn produce(
    State(api): State<TopicApi>,
    client: Client,
    Path(name): Path<String>,
    request: Request,
) -> Answer<WrittenRecords> {
    let topic = api.topic(&client, Operation::Write, &name).await?;
    let records = records_in(request).await?;
    if !(1..=RECORDS_MAX).contains(&records.len()) {
        return Err(Problem::unprocessable(format!(
            "the request has {} records; send 1 to {RECORDS_MAX}",
            records.len()
        )));
    }

    let shard = api.shards.of_topic(topic.id);
    let encoder = Encoder { codecs: Codecs::new(api.shards.of_metadata().clone(), client.0.clone()), bytes: 0 };
    let now_ms = shard.clock().record_time_ms();
    let (partitions, data) = in_turn(move || encoder.batches(&topic, records, now_ms)).await?;

    // This runs the Kafka handler inside the process, with version 11 of the request. `acks=-1` means `all`.
    let response = api.call(&client, 11, ProduceRequest::default().with_acks(-1).with_topic_data(vec![data])).await?;
    let mut next_offsets = BTreeMap::new();
    for each in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
        next_offsets
            .insert(each.index, check(each.error_code, each.error_message.as_deref()).map(|()| each.base_offset..));
    }
    if next_offsets.values().all(Result::is_err)
        && let Some((_, Err(problem))) = next_offsets.pop_first()
    {
        return Err(problem);
    }

    let written = partitions.into_iter().filter_map(|partition| {
        Some(match next_offsets.get_mut(&partition)? {
            Ok(offsets) => WrittenRecord { partition, offset: offsets.next(), error: None },
            Err(problem) => WrittenRecord { partition, offset: None, error: Some(problem.detail().to_owned()) },
        })
    });
    Ok(Json(WrittenRecords { records: written.collect(), token: shard.token(shard.applied()).to_string() }))
}

async fn records_in(request: Request) -> Result<Vec<NewRecord>, Problem> {
    let content_type =
        request.headers().get(header::CONTENT_TYPE).and_then(|name| name.to_str().ok()?.split(';').next());
    if !content_type.is_some_and(|given| JSON_LINES.iter().any(|name| name.eq_ignore_ascii_case(given.trim()))) {
        return Ok(Json::<NewRecords>::from_request(request, &()).await?.0.records);
    }

    let (body, _memory) = read_body(request).await?;
    let values = run_sized(body.len(), || json_values(&body, RECORDS_MAX)).map_err(Problem::unprocessable)?;
    let record = |value: Bytes| {
        let data = NewData { text: Some(String::from_utf8_lossy(&value).into_owned()), ..NewData::default() };
        NewRecord { value: Some(Box::new(data)), ..NewRecord::default() }
    };
    Ok(values.into_iter().map(record).collect())
}

impl Encoder {
    /// Also returns the partition of each record.
    fn batches(
        mut self,
        topic: &Topic,
        records: Vec<NewRecord>,
        now_ms: i64,
    ) -> Result<(Vec<i32>, TopicProduceData), Problem> {
        let without_key = (REQUESTS.fetch_add(1, Ordering::Relaxed) % topic.partitions as u32) as i32;
        let mut builders = BTreeMap::new();
        let mut partitions = Vec::new();

        for (at, record) in records.into_iter().enumerate() {
            let mut encode = |data| self.encode(data).map_err(|problem| problem.with("record", at));
            let key = encode(record.key)?;
            let value = encode(record.value)?;
            let headers = record.headers.into_iter().map(|header| Ok((header.name.into(), encode(header.value)?)));
            let headers = headers.collect::<Result<Vec<_>, Problem>>()?;

            let of_key = key.as_ref().map(|key| partition_of_key(key, topic.partitions).0);
            let partition = record.partition.or(of_key).unwrap_or(without_key);
            let time_ms = record.timestamp_ms.unwrap_or(now_ms);
            select_partitions(topic, Some(partition))?;
            if time_ms < 0 {
                return Err(Problem::unprocessable(format!("timestamp_ms is {time_ms}, but must not be negative")));
            }

            let builder = builders.entry(partition).or_insert_with(|| BatchBuilder::new(Compression::None));
            builder.push(TimestampMs(time_ms), key.as_deref(), value.as_deref(), &headers);
            partitions.push(partition);
        }

        let mut data = TopicProduceData::default().with_name(text(topic.name.as_str()).into());
        for (index, builder) in builders {
            let batch = builder.build().map_err(|error| Problem::unprocessable(error.to_string()))?;
            data.partition_data.push(PartitionProduceData::default().with_index(index).with_records(Some(batch)));
        }
        Ok((partitions, data))
    }

    fn encode(&mut self, data: Option<Box<NewData>>) -> Result<Option<Bytes>, Problem> {
        let Some(data) = data else { return Ok(None) };
        let encoded = match (data.text, data.base64, data.subject, data.schema_id) {
            (Some(text), None, None, None) => Ok(text.into_bytes()),
            (None, Some(text), None, None) => {
                BASE64_STANDARD.decode(text).map_err(|error| format!("invalid base64: {error}"))
            }
            (Some(json), None, Some(subject), None) => self.with_schema(self.codecs.latest_of(&subject)?, &json),
            (Some(json), None, None, Some(id)) => self.with_schema(SchemaId(id), &json),
            _ => Err("give either base64, or text with at most one of subject and schema_id".to_owned()),
        };

        let encoded = encoded.map_err(Problem::unprocessable)?;
        self.bytes += encoded.len();
        if self.bytes > ENCODED_BYTES_MAX {
            return Err(Problem::too_large(format!("the encoded records have more than {ENCODED_BYTES_MAX} bytes")));
        }
        Ok(Some(encoded.into()))
    }

    fn with_schema(&mut self, id: SchemaId, json: &str) -> Result<Vec<u8>, String> {
        let codec = self.codecs.get(id).ok_or_else(|| format!("schema {id} does not exist"))??;
        codec.encode(json.as_bytes()).map_err(|reason| format!("the text does not match schema {id}: {reason}"))
    }
}
