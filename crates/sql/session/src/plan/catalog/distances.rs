//! The system tables that show how far consumers and other readers are behind, and whether retention will remove
//! records that they have not read (`docs/reference/distances.md`).
//!
//! They are `daybook.readers`, `reader_partitions`, `consumer_groups`, `stuck`, `contracts` and `frequent_keys`. The
//! node measures these *distances* periodically. This file turns its latest sample into rows, without the topics and
//! readers that the user may not see.
//!
//! A *reader* is a consumer group, a table, a view or a sink. Its distance has two sides: the lag behind the newest
//! record, and the time until an unread record is removed. `stuck` lists the problems that need an operator. A
//! *contract* is a requirement in the configs of a topic, such as that consumers can replay one day.
//!
//! `texts`, `number`, `count` and `moment` make the values of a row, and `moment(-1)` is NULL. The *held* bytes of a
//! reader are the changes that a table or a view keeps on disk for it.

use std::sync::Arc;

use datafusion::arrow::datatypes::Field;
use datafusion::scalar::ScalarValue;
use daybook_auth::Operation;
use daybook_distance::{Distance, LossCause, Reader, ReaderKind, ReaderPartition, Sample};
use daybook_query::SqlError;

use super::system_table::{Row, SystemTable, bigint, float, integer, moment, number, text, texts, time};
use crate::authorize::privileges::Privileges;
use crate::context::engine_context::EngineContext;

/// Finding keys reads records, so only the busiest topics are examined.
const KEYED_TOPICS_MAX: usize = 20;

/// Empty if the engine runs without a node.
pub(super) fn sample(shared: &EngineContext) -> Result<Arc<Sample>, SqlError> {
    shared.distances.get().map_or_else(|| Ok(Arc::default()), |distances| distances.sample().map_err(unavailable))
}

pub(super) fn readers(privileges: &Privileges) -> SystemTable {
    let fields = vec![text("kind"), text("name"), text("topic"), integer("partition")];
    let mut fields = with_distance_fields(fields);
    fields.extend(["held_bytes", "held_bytes_max"].map(bigint));

    of_readers(privileges, fields, |reader, rows| {
        let (topic, partition) = reader.worst_partition().unzip();
        let row = vec![texts(reader.kind.name()), texts(&reader.name), topic.into(), partition.into()];
        let mut row = with_distance(row, &reader.distance);
        row.extend([reader.distance.held_bytes, reader.distance.held_bytes_max].map(count));
        rows.push(row);
    })
}

pub(super) fn reader_partitions(privileges: &Privileges) -> SystemTable {
    let fields = vec![
        text("kind"),
        text("name"),
        text("topic"),
        integer("partition"),
        bigint("next_offset"),
        bigint("end_offset"),
    ];

    of_readers(privileges, with_distance_fields(fields), |reader, rows| {
        rows.extend(partitions_of(reader).map(|(topic, one)| {
            let mut row = Vec::from([reader.kind.name(), &reader.name, topic].map(texts));
            row.extend([one.partition.into(), one.offset.into(), one.end_offset.into()]);
            with_distance(row, &one.distance)
        }));
    })
}

pub(super) fn consumer_groups(privileges: &Privileges) -> SystemTable {
    let mut fields = vec![text("group"), text("protocol"), text("topic"), integer("partition")];
    fields.extend(["committed_offset", "end_offset", "lag_records"].map(bigint));
    fields.extend([float("lag_seconds"), time("committed_at")]);

    of_readers(privileges, fields, |reader, rows| {
        let Some(protocol) = &reader.protocol else { return };
        rows.extend(partitions_of(reader).map(|(topic, one)| {
            vec![
                texts(&reader.name),
                texts(protocol),
                texts(topic),
                one.partition.into(),
                one.offset.into(),
                one.end_offset.into(),
                count(one.distance.lag_records),
                rounded(one.distance.lag_seconds),
                moment(one.committed_at_ms.unwrap_or(-1)),
            ]
        }));
    })
}

pub(super) fn stuck(privileges: &Privileges) -> SystemTable {
    let mut fields = Vec::from(["kind", "reader_kind", "name", "topic"].map(text));
    fields.extend([integer("partition"), bigint("offset"), float("seconds"), text("problem"), text("command")]);

    let privileges = privileges.clone();
    SystemTable::new(fields, move || {
        let sample = sample(&privileges.shared)?;
        let rows = sample.stuck_for(&privileges.identity).map(|stuck| {
            vec![
                texts(stuck.kind.name()),
                stuck.reader_kind.map(ReaderKind::name).into(),
                texts(&stuck.name),
                stuck.topic.as_deref().into(),
                stuck.partition.into(),
                stuck.offset.into(),
                rounded(stuck.seconds),
                texts(&stuck.problem),
                texts(&stuck.command),
            ]
        });
        Ok(rows.collect())
    })
}

pub(super) fn contracts(privileges: &Privileges) -> SystemTable {
    let mut fields = Vec::from(["topic", "clause", "reader_kind", "reader", "result"].map(text));
    fields.extend([float("required_seconds"), float("available_seconds"), text("detail"), text("fix")]);

    let privileges = privileges.clone();
    SystemTable::new(fields, move || {
        let shared = &privileges.shared;
        let checks = sample(shared)?.check_contracts(&shared.shard.catalog(), Some(&privileges.identity));
        let rows = checks.into_iter().map(|check| {
            vec![
                texts(check.topic),
                texts(check.clause.name()),
                check.reader_kind.map(ReaderKind::name).into(),
                check.reader.as_deref().into(),
                texts(check.result.name()),
                rounded(check.required_seconds),
                rounded(check.available_seconds),
                texts(check.detail),
                check.fix.as_deref().into(),
            ]
        });
        Ok(rows.collect())
    })
}

pub(super) fn frequent_keys(privileges: &Privileges) -> SystemTable {
    let fields = vec![text("topic"), integer("partition"), text("key"), float("share"), float("write_rate")];

    let privileges = privileges.clone();
    SystemTable::new(fields, move || {
        let Some(distances) = privileges.shared.distances.get() else { return Ok(Vec::new()) };
        let sample = sample(&privileges.shared)?;
        let names = sample.busiest_topics().into_iter().map(|topic| &topic.name);
        let readable = names.filter(|name| !name.starts_with('_') && privileges.allows_topic(Operation::Read, name));

        let mut rows = Vec::new();
        for topic in readable.take(KEYED_TOPICS_MAX) {
            rows.extend(distances.frequent_keys(topic).map_err(unavailable)?.into_iter().map(|one| {
                let [share, rate] = [one.share, one.write_rate].map(Some).map(rounded);
                vec![texts(topic), one.partition.into(), texts(one.key), share, rate]
            }));
        }
        Ok(rows)
    })
}

pub(super) fn count(value: Option<u64>) -> ScalarValue {
    value.map_or(ScalarValue::Int64(None), number)
}

/// Further digits of a measurement have no meaning.
pub(super) fn rounded(value: Option<f64>) -> ScalarValue {
    value.map(|value| (value * 1000.0).round() / 1000.0).into()
}

fn of_readers(privileges: &Privileges, fields: Vec<Field>, add: fn(&Reader, &mut Vec<Row>)) -> SystemTable {
    let privileges = privileges.clone();
    SystemTable::new(fields, move || {
        let mut rows = Vec::new();
        sample(&privileges.shared)?.readers_for(&privileges.identity).for_each(|reader| add(&reader, &mut rows));
        Ok(rows)
    })
}

fn partitions_of(reader: &Reader) -> impl Iterator<Item = (&str, &ReaderPartition)> {
    reader.topics.iter().flat_map(|part| part.partitions.iter().map(|one| (part.topic.as_str(), one)))
}

fn with_distance_fields(mut fields: Vec<Field>) -> Vec<Field> {
    fields.extend([
        text("status"),
        bigint("lag_records"),
        bigint("lag_bytes"),
        float("lag_seconds"),
        bigint("lost_records"),
    ]);
    fields.extend(["read_rate", "write_rate", "capacity", "catch_up_seconds", "until_loss_seconds"].map(float));
    fields.push(text("loss_cause"));
    fields
}

fn with_distance(mut row: Row, distance: &Distance) -> Row {
    row.extend([
        texts(distance.status.name()),
        count(distance.lag_records),
        count(distance.lag_bytes),
        rounded(distance.lag_seconds),
        number(distance.lost_records),
        rounded(distance.read_rate),
        rounded(distance.write_rate),
        rounded(distance.capacity),
        rounded(distance.catch_up_seconds),
        rounded(distance.until_loss_seconds),
        distance.loss_cause.map(LossCause::name).into(),
    ]);
    row
}

fn unavailable(error: std::io::Error) -> SqlError {
    SqlError::internal(format!("the node did not answer: {error}"))
}
