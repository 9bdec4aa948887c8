//! Describes how far each stored table, view and sink has read its input.
//!
//! The node's *sampler* measures the lag of all readers, and warns before retention removes unread records. These
//! readers run in the SQL process, so the sampler asks for them at intervals. The answer also has the *flows*, which
//! say which reader gets its data from which topic or view.
//!
//! Each reader becomes an `Observation`. Its *subject* is what a user must be allowed to describe in order to see it.
//! Its *hold* is the size of the changes that an input keeps for it, with their limit. A *replacement* is the new state
//! of a view whose query changes, which is built under a temporary name.

use std::time::Duration;

use daybook_connector_statements::sink::{SinkState, SinkStatus, sink_of_view};
use daybook_distance::{Flow, FlowEnd, ReaderKind, Subject};
use daybook_handle::ShardClient;
use daybook_sampler::{Activity, Counted, Delay, Fault, Hold, Observation, ReaderPosition, ReaderProgress, SqlReaders};
use daybook_session::Sql;
use daybook_sql_catalog::{RefreshStatus, has_row_security};
use daybook_types::PartitionId;
use daybook_view::{HeldBytes, ViewHandle, Views};

/// A relation that keeps up can be behind by this much, so its cause is not searched.
const DELAY_MIN: Duration = Duration::from_secs(1);

pub(super) fn observe(shard: &ShardClient, views: &Views, sql: &Sql, sinks: &[SinkStatus]) -> SqlReaders {
    let mut flows = Vec::new();
    let mut readers = Vec::from_iter(views.with_tables().iter().filter_map(|view| of_view(shard, view, &mut flows)));
    readers.extend(sinks.iter().filter_map(|status| of_sink(shard, views, sql, status, &mut flows)));
    SqlReaders { readers, flows }
}

/// `None` for a table that was dropped meanwhile.
fn of_view(shard: &ShardClient, view: &ViewHandle, flows: &mut Vec<Flow>) -> Option<Observation> {
    let name = view.name();
    let inputs = view.inputs();
    let catalog = shard.catalog();
    let subject = subject_of(view, &name)?;

    let topics = inputs.topics.iter().filter_map(|id| Some(FlowEnd::Topic(catalog.topic_by_id(*id)?.name.to_string())));
    let tables = inputs.tables.into_iter().map(|name| FlowEnd::Reader(ReaderKind::Table, name));
    let upstreams = inputs.views.into_iter().map(|name| FlowEnd::Reader(ReaderKind::View, name));
    connect(topics.chain(tables).chain(upstreams), FlowEnd::Reader(kind_of(view), name.clone()), inputs.output, flows);

    let position = |(partition, next): (PartitionId, _)| ReaderPosition {
        is_stored: inputs.stored_topics.contains(&partition.topic),
        ..ReaderPosition::new(partition, next)
    };
    let positions = Vec::from_iter(inputs.offsets.into_iter().map(position));
    let progress = if positions.is_empty() {
        ReaderProgress::Counted(Counted::default())
    } else {
        ReaderProgress::Offsets(positions)
    };
    let activity = if inputs.has_failed { Activity::Failed } else { Activity::Running };
    // A *scheduled* view is a materialized view with the option `refresh`. For other relations, `can_skip_rows` means
    // that they fail because of rows that their option `on_error` could skip.
    let scheduled = view.definitions().get(&name).filter(|definition| definition.is_scheduled()).cloned();
    let fault = match scheduled {
        Some(definition) => RefreshStatus::of(&definition, shard).failure.map(|_| Fault::RefreshError),
        None => inputs.can_skip_rows.then_some(Fault::FailingRows),
    };
    let hold = view.largest_hold().map(hold_of);
    let has_lost_records = view.has_lost_records();
    Some(Observation {
        fault,
        hold,
        has_lost_records,
        delay: delay_of(view),
        ..Observation::new(kind_of(view), name, subject, activity, progress)
    })
}

/// How far a view is behind. `is_own` is false if it only waits for an input or a source.
fn delay_of(view: &ViewHandle) -> Option<Delay> {
    let delay = view.delay();
    let age = delay.age.filter(|age| *age >= DELAY_MIN)?;
    Some(Delay { seconds: age.as_secs_f64(), is_own: delay.cause().relation.is_same(view) && !view.awaits_source() })
}

fn hold_of(HeldBytes { bytes, bytes_max, is_lost }: HeldBytes) -> Hold {
    Hold { bytes, bytes_max, is_lost }
}

fn kind_of(view: &ViewHandle) -> ReaderKind {
    if view.is_table() { ReaderKind::Table } else { ReaderKind::View }
}

fn subject_of(view: &ViewHandle, name: &str) -> Option<Subject> {
    let definitions = view.definitions();
    if !view.is_table() {
        // A replacement has the rows of the view whose name it will take.
        let served =
            definitions.get(name).and_then(|own| own.future_name().map_or(Some(own), |future| definitions.get(future)));
        let has_row_security = served.is_some_and(|served| has_row_security(served));
        let of_sink = sink_of_view(name).map(|sink| Subject::Sink(sink.to_owned()));
        return Some(of_sink.unwrap_or_else(|| Subject::View { name: name.to_owned(), has_row_security }));
    }

    let table = definitions.get(name)?;
    let topic = table.table().map(|table| table.topic.clone()).unwrap_or_default();
    Some(Subject::Table { name: name.to_owned(), topic, has_row_security: has_row_security(table) })
}

fn of_sink(
    shard: &ShardClient,
    views: &Views,
    sql: &Sql,
    status: &SinkStatus,
    flows: &mut Vec<Flow>,
) -> Option<Observation> {
    let definitions = views.definitions();
    let sink = definitions.get(&status.name)?.sink().ok()?;
    let read = views.sink_planner().views_of_sink(sink);
    let inputs = read.iter().map(|read| FlowEnd::Reader(kind_of(read), read.name()));
    let holds = read.iter().filter_map(|read| read.held_by_sink(&sink.name));
    let hold = holds.max_by_key(|held| (held.is_lost, held.bytes)).map(hold_of);
    connect(
        inputs,
        FlowEnd::Reader(ReaderKind::Sink, sink.name.clone()),
        sink.written_topic().map(str::to_owned),
        flows,
    );

    // `needed` has the offsets from which the sink still needs the records of a topic, if it has stored any.
    let positions = shard.sink(sink.name.clone()).needed.and_then(|needed| {
        let catalog = shard.catalog();
        let mut offsets = needed.from.into_iter();
        let partitions = catalog.topic_by_id(needed.topic)?.partition_ids();
        Some(ReaderProgress::Offsets(partitions.map(|id| ReaderPosition::new(id, offsets.next())).collect()))
    });
    // A sink of events whose query has failed needs the records after its last batch.
    let positions = positions.or_else(|| {
        let held = daybook_view::held_for_correction(views, &sink.view_name()).filter(|held| !held.is_empty())?;
        Some(ReaderProgress::Offsets(held.into_iter().map(|(id, next)| ReaderPosition::new(id, Some(next))).collect()))
    });
    // Upserts combine changes, so the number of rows that are still to be written is not known.
    let position = status.lsn.map_or(0, |lsn| lsn.0);
    let lag_ms = status.lag_ms;
    let counted = Counted { position, total: Some(status.rows_written), lag_ms, ..Counted::default() };

    let activity = match status.state {
        SinkState::Starting | SinkState::Waiting | SinkState::Loading | SinkState::Running => Activity::Running,
        SinkState::Paused => Activity::Paused,
        SinkState::Retrying => Activity::Retrying,
        SinkState::Failed => Activity::Failed,
    };
    let fault = match activity {
        Activity::Retrying | Activity::Failed => Some(Fault::SinkError),
        Activity::Running if sql.omits_tables(sink) => Some(Fault::OmittedTables),
        _ => None,
    };
    let subject = Subject::Sink(sink.name.clone());
    let progress = positions.unwrap_or(ReaderProgress::Counted(counted));
    let observation = Observation::new(ReaderKind::Sink, sink.name.clone(), subject, activity, progress);
    Some(Observation {
        parked: status.parked_rows,
        fault,
        hold,
        has_lost_records: status.has_lost_records,
        ..observation
    })
}

fn connect(inputs: impl IntoIterator<Item = FlowEnd>, reader: FlowEnd, output: Option<String>, flows: &mut Vec<Flow>) {
    flows.extend(inputs.into_iter().map(|from| Flow { from, to: reader.clone() }));
    flows.extend(output.map(|topic| Flow { from: reader, to: FlowEnd::Topic(topic) }));
}
