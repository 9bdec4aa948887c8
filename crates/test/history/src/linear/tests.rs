//! Invalid histories that the checker must reject, and one valid history.

use crate::linear::{
    Actual, Attempt, Condition, Event, Expected, History, Observation, Observed, Outcome, Request, Span, StreamPart,
    TopicRecord, Violation, check_history, event_data, event_id, topic_of,
};

/// A correct model store and its history.
#[derive(Default)]
struct ModelStore {
    history: History,
    tick: u64,
}

impl ModelStore {
    fn tick(&mut self) -> u64 {
        self.tick += 1;
        self.tick
    }

    fn of_stream(&self, stream: &str) -> u64 {
        self.history.found.streams.get(stream).map_or(0, |events| events.len() as u64)
    }

    /// Stores a request's events and returns the outcome.
    fn write(&mut self, request: &Request) -> Outcome {
        let number = self.history.requests.len() as u32;
        self.history.requests.push(request.clone());
        let mut spans = Vec::new();
        let mut last_position = 0;
        for part in &request.streams {
            let first_version = self.of_stream(&part.stream);
            self.history.found.streams.entry(part.stream.clone()).or_default();
            if part.events > 0 {
                let last_position = self.history.found.all.len() as u64 + u64::from(part.events) - 1;
                spans.push(Span {
                    first_version,
                    last_version: first_version + u64::from(part.events) - 1,
                    last_position,
                });
                self.put(number, request, Some(&part.stream), part.events);
            }
            last_position = self.history.found.all.len() as u64 - 1;
        }
        if request.loose > 0 {
            self.put(number, request, None, request.loose);
            last_position = self.history.found.all.len() as u64 - 1;
        }
        Outcome::Appended { spans, last_position, repeated: false }
    }

    fn put(&mut self, number: u32, request: &Request, stream: Option<&str>, events: u32) {
        let found = &mut self.history.found;
        for _ in 0..events {
            let topic = topic_of(stream).to_owned();
            let event_number =
                found.all.iter().filter(|event| event.id.starts_with(&format!("r{number}-"))).count() as u32;
            let event = Event {
                stream: stream.map(str::to_owned),
                version: stream.map(|stream| found.streams[stream].len() as u64),
                position: found.all.len() as u64,
                id: event_id(number, event_number),
                data: event_data(number, event_number),
                tags: request.tag.iter().cloned().collect(),
                partition: 0,
                offset: found.records.iter().filter(|record| record.topic == topic).count() as i64,
            };
            found.records.push(TopicRecord {
                topic,
                partition: 0,
                offset: event.offset,
                key: event.stream.clone(),
                id: event.id.clone(),
                data: event.data.clone(),
            });
            found.all.push(event.clone());
            if let Some(stream) = stream {
                found.streams.get_mut(stream).unwrap().push(event);
            }
        }
    }

    /// One request from its sending to its answer.
    fn append(&mut self, request: Request) -> u32 {
        let begin = self.tick();
        let outcome = self.write(&request);
        self.answer(begin, outcome)
    }

    /// Records the response to the last request.
    fn answer(&mut self, begin: u64, outcome: Outcome) -> u32 {
        let request = self.history.requests.len() as u32 - 1;
        let end = self.tick();
        self.history.attempts.push(Attempt { request, begin, end, outcome });
        request
    }

    fn refuse(&mut self, request: Request, outcome: Outcome) {
        let begin = self.tick();
        for part in &request.streams {
            self.history.found.streams.entry(part.stream.clone()).or_default();
        }
        self.history.requests.push(request);
        self.answer(begin, outcome);
    }

    fn look(&mut self, at: Observed) {
        let begin = self.tick();
        let end = self.tick();
        self.history.looks.push(Observation { begin, end, at });
    }
}

fn one(stream: &str, expected: Expected) -> Request {
    let part = StreamPart { stream: stream.to_owned(), expected, events: 1 };
    Request { streams: vec![part], ..Request::default() }
}

fn tagged(after: Option<u64>) -> Request {
    let tag = "tag:1".to_owned();
    Request { loose: 1, tag: Some(tag.clone()), condition: Some(Condition { tag, after }), ..Request::default() }
}

fn several() -> Request {
    let part = |stream: &str, events| StreamPart { stream: stream.to_owned(), expected: Expected::Any, events };
    Request { streams: vec![part("order-1", 2), part("cart-1", 1), part("cart-2", 0)], ..Request::default() }
}

/// A valid history with all kinds of operations. Its last request is `order-1` at version 5.
fn valid_history() -> ModelStore {
    let mut model = ModelStore::default();
    model.append(one("order-1", Expected::NoStream));
    model.append(one("order-1", Expected::Exact(0)));
    model.refuse(one("order-1", Expected::Exact(0)), Outcome::Conflict(vec![(0, Actual::At(1))]));
    model.append(several());
    model.append(tagged(None));
    model.refuse(tagged(None), Outcome::ConditionFailed { position: 5 });
    model.append(tagged(Some(5)));
    model.look(Observed::Stream { stream: "order-1".into(), last_version: Some(3) });
    model.look(Observed::Tag { tag: "tag:1".into(), last_position: Some(6) });
    // The append succeeded but its response was lost. The retry is reported as a duplicate.
    let begin = model.tick();
    let done = model.write(&one("order-1", Expected::Any));
    model.answer(begin, Outcome::Unknown);
    let Outcome::Appended { spans, last_position, .. } = done else { unreachable!() };
    let begin = model.tick();
    model.answer(begin, Outcome::Appended { spans, last_position, repeated: true });
    // Neither done nor answered.
    model.refuse(one("order-1", Expected::Exact(4)), Outcome::Unknown);
    model.append(Request { by_kafka: true, ..one("order-1", Expected::Exact(4)) });
    model
}

#[track_caller]
fn violation_of(model: &ModelStore) -> Violation {
    check_history(&model.history).expect_err("the judge has to find it out")
}

#[test]
fn a_valid_history_passes() {
    let summary = check_history(&valid_history().history).unwrap();
    assert_eq!((summary.events, summary.unknown, summary.unknown_found, summary.repeated), (9, 2, 1, 1));
}

#[test]
fn a_lost_event() {
    let mut model = valid_history();
    let found = &mut model.history.found;
    let lost = found.all.pop().unwrap();
    found.records.retain(|record| record.id != lost.id);
    found.streams.get_mut("order-1").unwrap().pop();
    assert!(matches!(violation_of(&model), Violation::Lost { .. }));
}

#[test]
fn a_doubled_event() {
    let mut model = valid_history();
    let found = &mut model.history.found;
    let event = found.all.last().unwrap().clone();
    let again = Event { position: event.position + 1, version: Some(6), offset: event.offset + 1, ..event };
    let record = found.records.last().unwrap().clone();
    found.records.push(TopicRecord { offset: record.offset + 1, ..record });
    found.streams.get_mut("order-1").unwrap().push(again.clone());
    found.all.push(again);
    assert!(matches!(violation_of(&model), Violation::Doubled { .. }));
}

#[test]
fn two_winners_of_one_version() {
    let mut model = valid_history();
    let begin = model.tick();
    let loser = one("order-1", Expected::Exact(4));
    let outcome = model.write(&loser);
    model.answer(begin, outcome);
    assert!(matches!(violation_of(&model), Violation::Stream { .. }));
}

#[test]
fn two_winners_of_one_condition() {
    let mut model = valid_history();
    model.append(tagged(Some(5)));
    assert!(matches!(violation_of(&model), Violation::Tag { .. }));
}

#[test]
fn a_conflict_that_was_none() {
    let mut model = valid_history();
    model.refuse(one("order-1", Expected::Exact(5)), Outcome::Conflict(vec![(0, Actual::At(4))]));
    assert!(matches!(violation_of(&model), Violation::Stream { .. }));
}

#[test]
fn a_condition_that_failed_without_reason() {
    let mut model = valid_history();
    model.refuse(tagged(Some(6)), Outcome::ConditionFailed { position: 7 });
    assert!(matches!(violation_of(&model), Violation::Tag { .. }));
}

#[test]
fn a_stream_that_was_not_as_expected_and_passed() {
    let mut model = valid_history();
    let mut request = several();
    request.streams[2].expected = Expected::Exact(7);
    model.append(request);
    assert!(matches!(violation_of(&model), Violation::Stream { stream, .. } if stream == "cart-2"));
}

#[test]
fn a_look_into_the_past() {
    let mut model = valid_history();
    model.look(Observed::Stream { stream: "order-1".into(), last_version: Some(4) });
    assert!(matches!(violation_of(&model), Violation::Stream { .. }));
    let mut model = valid_history();
    model.look(Observed::Tag { tag: "tag:1".into(), last_position: Some(5) });
    assert!(matches!(violation_of(&model), Violation::Tag { .. }));
}

/// A search through the orders of these operations would not end.
#[test]
fn many_overlapping_operations() {
    let mut model = ModelStore::default();
    let request = Request { tag: Some("tag:1".into()), ..one("order-1", Expected::Any) };
    for number in 0..40 {
        let outcome = model.write(&request);
        // Later writes were sent earlier, and each was first sent without an effect.
        let attempt = |begin, end, outcome| Attempt { request: number, begin, end, outcome };
        let sent = 100 - u64::from(number);
        model.history.attempts.extend([attempt(sent, 101, Outcome::Unknown), attempt(100 + sent, 1000, outcome)]);
        let stream = Observed::Stream { stream: "order-1".into(), last_version: number.checked_sub(20).map(u64::from) };
        for at in [stream, Observed::Tag { tag: "tag:1".into(), last_position: None }] {
            model.history.looks.push(Observation { begin: 200 + sent, end: 1000, at });
        }
    }
    check_history(&model.history).unwrap();
    model.tick = 1000;
    model.look(Observed::Tag { tag: "tag:1".into(), last_position: Some(38) });
    assert!(matches!(violation_of(&model), Violation::Tag { .. }));
    model.look(Observed::Stream { stream: "order-1".into(), last_version: Some(38) });
    assert!(matches!(violation_of(&model), Violation::Stream { .. }));
}

/// A client observed an event that was lost after a kill.
#[test]
fn an_observed_event_that_is_lost() {
    let mut model = valid_history();
    model.refuse(one("order-1", Expected::Exact(5)), Outcome::Unknown);
    model.look(Observed::Stream { stream: "order-1".into(), last_version: Some(6) });
    assert!(matches!(violation_of(&model), Violation::Stream { .. }));
}

#[test]
fn a_retry_reported_as_the_first_attempt() {
    let mut model = valid_history();
    for attempt in &mut model.history.attempts {
        if let Outcome::Appended { repeated, .. } = &mut attempt.outcome
            && *repeated
        {
            *repeated = false;
        }
    }
    // The first attempt may have had no effect, so this is valid.
    check_history(&model.history).unwrap();
    let attempt = model.history.attempts.iter_mut().find(|attempt| attempt.request == 0).unwrap();
    let Outcome::Appended { repeated, .. } = &mut attempt.outcome else { unreachable!() };
    *repeated = true;
    // There was no try before this one.
    assert!(matches!(violation_of(&model), Violation::Stream { .. }));
}

#[test]
fn something_refused_that_is_there() {
    let mut model = valid_history();
    model.history.attempts.last_mut().unwrap().outcome = Outcome::Refused;
    assert!(matches!(violation_of(&model), Violation::RefusedButStored { .. }));
}

#[test]
fn half_an_append() {
    let mut model = valid_history();
    let found = &mut model.history.found;
    let lost = found.all.pop().unwrap();
    found.streams.get_mut("order-1").unwrap().pop();
    found.records.retain(|record| record.id != lost.id);
    // The last one again, as the first of two.
    model.history.requests.pop();
    model.history.attempts.pop();
    let mut request = several();
    request.streams[0].events = 1;
    let begin = model.tick();
    model.write(&request);
    model.history.requests.last_mut().unwrap().streams[1].events = 2;
    model.answer(begin, Outcome::Unknown);
    assert!(matches!(violation_of(&model), Violation::Torn { .. }));
}

#[test]
fn an_append_with_another_inside() {
    let mut model = valid_history();
    let found = &mut model.history.found;
    // The last event of the third append and the event after it change places.
    let before = 4;
    let after = 5;
    found.all.swap(before, after);
    found.all[before].position = before as u64;
    found.all[after].position = after as u64;
    let moved = found.all[after].clone();
    let stream = moved.stream.clone().unwrap();
    *found.streams.get_mut(&stream).unwrap().last_mut().unwrap() = moved;
    assert!(matches!(violation_of(&model), Violation::Scattered { .. }));
}

#[test]
fn an_order_that_is_not_that_of_real_time() {
    let mut model = ModelStore::default();
    model.append(one("order-1", Expected::Any));
    model.append(one("cart-1", Expected::Any));
    check_history(&model.history).unwrap();
    // Each stream is valid on its own, but the later request has the earlier position.
    let (first, second) = model.history.attempts.split_at_mut(1);
    std::mem::swap(&mut first[0].begin, &mut second[0].begin);
    std::mem::swap(&mut first[0].end, &mut second[0].end);
    assert!(matches!(violation_of(&model), Violation::RealTime { .. }));
}

#[test]
fn an_answer_that_names_another_version() {
    let mut model = valid_history();
    let attempt = &mut model.history.attempts[0];
    let Outcome::Appended { last_position, .. } = &mut attempt.outcome else { unreachable!() };
    *last_position += 1;
    assert!(matches!(violation_of(&model), Violation::Elsewhere { .. }));
}

#[test]
fn data_that_changed() {
    let mut model = valid_history();
    let found = &mut model.history.found;
    found.all[0].data.push(b' ');
    found.streams.get_mut("order-1").unwrap()[0].data.push(b' ');
    found.records[0].data.push(b' ');
    assert!(matches!(violation_of(&model), Violation::Altered { .. }));
}

#[test]
fn a_consumer_that_sees_other_data_or_too_little_or_too_much() {
    let mut model = valid_history();
    model.history.found.records[0].data.push(b' ');
    assert!(matches!(violation_of(&model), Violation::Record { .. }));
    let mut model = valid_history();
    model.history.found.records.pop();
    assert!(matches!(violation_of(&model), Violation::Record { record: None, .. }));
    let mut model = valid_history();
    let record = model.history.found.records[0].clone();
    model.history.found.records.push(TopicRecord { partition: 1, offset: 0, ..record });
    assert!(matches!(violation_of(&model), Violation::Records { .. }));
}

#[test]
fn gaps_in_positions_versions_and_offsets() {
    let mut model = valid_history();
    model.history.found.all.last_mut().unwrap().position += 1;
    assert!(matches!(violation_of(&model), Violation::Position { .. }));
    let mut model = valid_history();
    model.history.found.all.last_mut().unwrap().version = Some(7);
    assert!(matches!(violation_of(&model), Violation::Version { .. }));
    let mut model = valid_history();
    model.history.found.records.last_mut().unwrap().offset += 1;
    assert!(matches!(violation_of(&model), Violation::Offset { .. }));
}

#[test]
fn a_stream_that_reads_other_than_all() {
    let mut model = valid_history();
    model.history.found.streams.get_mut("order-1").unwrap().pop();
    assert!(matches!(violation_of(&model), Violation::StreamDiffers { .. }));
}

#[test]
fn an_event_that_was_never_sent() {
    let mut model = valid_history();
    model.append(one("order-1", Expected::Any));
    model.history.requests.pop();
    model.history.attempts.pop();
    assert!(matches!(violation_of(&model), Violation::NeverSent { .. }));
}
