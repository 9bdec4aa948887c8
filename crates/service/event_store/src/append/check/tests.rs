use daybook_record::event::StreamName;

use super::*;
use crate::Expected;

#[test]
fn the_streams_events_and_tags_of_an_append_are_limited() {
    let tagged = |tags: usize| {
        let event = NewEvent { tags: vec![String::new(); tags], ..NewEvent::default() };
        check(&mut Append { events: vec![event], ..Append::default() })
    };
    assert_eq!(tagged(99_999), Ok(()));
    assert_eq!(tagged(100_000), Err(AppendError::TooMany { what: "events and tags", count: 100_001, max: 100_000 }));

    let stream = StreamAppend { stream: StreamName::new("a-1").unwrap(), expected: Expected::Any, events: Vec::new() };
    let mut wide = Append { streams: vec![stream; 10_001], ..Append::default() };
    assert_eq!(check(&mut wide), Err(AppendError::TooMany { what: "streams", count: 10_001, max: 10_000 }));
}
