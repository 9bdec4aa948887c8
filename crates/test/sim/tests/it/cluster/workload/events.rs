//! Competing writers that read a stream after a barrier and append at exactly that version. `daybook-test-system` checks
//! their history.

use std::sync::Arc;

use daybook_command::{
    ActualVersion, AppendEvents, EventBatch, EventsAppended, EventsRefusal, ExpectedVersion, StreamCheck,
};
use daybook_handle::{Isolation, Order, ShardHandle};
use daybook_record::event::NewEvent;
use daybook_record::{BatchBuilder, Compression};
use daybook_test_history::linear::{
    Actual, Attempt, Event, Expected, Observation, Observed, Outcome, Request, Span, StreamPart, TopicRecord,
    check_history, event_data, event_id,
};
use daybook_types::{Offset, Position, StreamVersion, TimestampMs};

use super::{Topic, Unanswered, Workload, read};
use crate::cluster::run::{random, tick, trace};

/// The time to check a stream grows exponentially with its unanswered attempts, so both are limited.
const REQUESTS_PER_STREAM: usize = 6;
const ATTEMPTS_MAX: usize = 2;

pub async fn write(workload: Arc<Workload>) {
    while workload.pause().await {
        let stream = format!("account-{}", workload.events.lock().requests.len() / REQUESTS_PER_STREAM);
        let begin = tick();
        let Some(shard) = workload.barrier().await else { continue };
        let last_version = next_version(&shard, &stream).0.checked_sub(1);
        let at = Observed::Stream { stream: stream.clone(), last_version };
        workload.events.lock().looks.push(Observation { begin, end: tick(), at });

        let (request, append) = request(&workload, stream, last_version);
        for _ in 0..ATTEMPTS_MAX {
            let begin = tick();
            let outcome = match workload.propose(append.clone()).await {
                Ok(answer) => outcome(answer),
                Err(Unanswered::Unknown) => Outcome::Unknown,
                Err(Unanswered::NotApplied) => continue,
            };
            let is_answered = outcome != Outcome::Unknown;
            workload.events.lock().attempts.push(Attempt { request, begin, end: tick(), outcome });
            if is_answered {
                break;
            }
        }
    }
}

fn next_version(shard: &ShardHandle, stream: &str) -> StreamVersion {
    let found = shard.streams().stream(Topic::Events.partition(0).topic, stream.as_bytes()).unwrap();
    found.map_or(StreamVersion(0), |stream| stream.next)
}

fn request(workload: &Workload, stream: String, last_version: Option<u64>) -> (u32, AppendEvents) {
    let mut history = workload.events.lock();
    let request = history.requests.len() as u32;
    let events = random(1..3) as u32;
    let mut builder = BatchBuilder::new(Compression::None);
    for number in 0..events {
        let id = event_id(request, number);
        let data = event_data(request, number).into();
        let event = NewEvent { id, data, event_type: "changed".to_owned(), ..NewEvent::default() };
        daybook_record::event::push(&mut builder, TimestampMs(1), Some(&stream), &event);
    }
    let partition = Topic::Events.partition(0);
    let expected = last_version.map(StreamVersion).map_or(ExpectedVersion::NoStream, ExpectedVersion::Exact);
    let append = AppendEvents {
        streams: vec![StreamCheck { topic: partition.topic, name: stream.clone().into(), expected }],
        condition: None,
        batches: vec![EventBatch { partition, batch: builder.build().unwrap() }],
    };
    let part = StreamPart { stream, expected: last_version.map_or(Expected::NoStream, Expected::Exact), events };
    history.requests.push(Request { streams: vec![part], ..Request::default() });
    (request, append)
}

fn outcome(answer: Result<EventsAppended, EventsRefusal>) -> Outcome {
    match answer {
        Ok(appended) => {
            let spans = appended.spans.iter().flatten().map(|span| Span {
                first_version: span.first_version.0,
                last_version: span.last_version.0,
                last_position: span.last_position.0,
            });
            let last_position = appended.last_position.unwrap().0;
            Outcome::Appended { spans: spans.collect(), last_position, repeated: appended.repeated }
        }
        Err(EventsRefusal::Conflicts(conflicts)) => match conflicts[0].actual {
            ActualVersion::At(version) => Outcome::Conflict(vec![(0, Actual::At(version.0))]),
            _ => Outcome::Conflict(vec![(0, Actual::None)]),
        },
        Err(refusal) => panic!("{refusal}"),
    }
}

/// Reads the events by offset, by position and by stream, and checks the history.
pub fn check(workload: &Workload, shard: &ShardHandle) {
    let mut history = std::mem::take(&mut *workload.events.lock());
    let partition = Topic::Events.partition(0);
    let found = &mut history.found;
    for event in
        read(shard, partition, Offset(0), Isolation::Uncommitted).into_iter().map(daybook_record::event::Event::of)
    {
        found.records.push(TopicRecord {
            topic: "account".to_owned(),
            partition: 0,
            offset: event.offset.0,
            key: event.stream.map(|name| String::from_utf8(name.to_vec()).unwrap()),
            id: event.id.unwrap(),
            data: event.data.unwrap().to_vec(),
        });
    }
    let event = |offset: Offset, position: Position, version: Option<u64>| {
        let TopicRecord { key, id, data, partition, offset, .. } = found.records[offset.0 as usize].clone();
        Event { stream: key, version, position: position.0, id, data, tags: Vec::new(), partition, offset }
    };
    while let Some(at) = shard.streams().located(Position(found.all.len() as u64), Order::Ascending, 1).unwrap().first()
    {
        found.all.push(event(at.offset, at.position, at.version.map(|version| version.0)));
    }
    for StreamPart { stream, .. } in history.requests.iter().flat_map(|request| &request.streams) {
        found.streams.entry(stream.clone()).or_insert_with(|| {
            let end = next_version(shard, stream);
            let locations =
                shard.streams().locations(partition.topic, stream.as_bytes(), StreamVersion(0), end).unwrap();
            locations.iter().map(|(version, at)| event(at.offset, at.position, Some(version.0))).collect()
        });
    }
    let summary = check_history(&history).unwrap_or_else(|violation| panic!("{violation}"));
    if summary.unknown_found > 0 {
        trace("an unanswered append was stored");
    }
}
