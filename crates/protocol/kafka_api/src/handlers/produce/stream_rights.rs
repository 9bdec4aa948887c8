//! Checks the rights of a Kafka producer that writes to an event topic, in which each record is an event of the stream
//! that its key names. WRITE on the topic is not enough there.
//!
//! `$all`, the sequence of all events, shows a record's key as its stream, and a record can delete a stream. A producer
//! therefore needs the rights of an append with the same effect.
//!
//! These rights belong to the *category* of a stream, which is the part of its name before the first hyphen. Normally,
//! that is also the name of its topic. Streams whose names have no separate category, such as `Account17` or a UUID,
//! are stored in *shared* topics.

use daybook_auth::{Denied, Identity, Operation};
use daybook_catalog::{Catalog, Topic};
use daybook_record::event::{Facts, STANDALONE_TOPIC, StreamName, is_shared_topic};

use super::check::Refusal;
use crate::error_code::ErrorCode;

/// Whether [`authorize`] may read from the disk. It can have to look up whether a key is the name of a *standalone*
/// stream, which has no category and is stored in the topic `_standalone`.
pub(super) fn can_block(producer: &Identity, catalog: &Catalog, topic: &Topic) -> bool {
    topic.settings.streams && catalog.topic(STANDALONE_TOPIC).is_some() && !producer.is_administrator()
}

pub(super) fn authorize(
    producer: &Identity,
    catalog: &Catalog,
    topic: &Topic,
    records: &[(i64, Facts)],
) -> Result<(), Refusal> {
    if producer.is_administrator() {
        return Ok(());
    }
    records.iter().enumerate().try_for_each(|(index, (_, facts))| {
        authorize_record(producer, catalog, topic.name.as_str(), facts).map_err(|denied| {
            let message = format!("the key of record {index} is the name of a stream, and {denied}");
            Refusal::new(ErrorCode::TopicAuthorizationFailed, message)
        })
    })
}

fn authorize_record(producer: &Identity, catalog: &Catalog, topic: &str, facts: &Facts) -> Result<(), Denied> {
    let Some(key) = &facts.stream else { return Ok(()) };
    // A record with the metadata of a stream (which it *describes*) can delete that stream's events too.
    let deletes = facts.is_tombstone() || facts.described().is_some();
    // The usual case: the category is the topic, for which the producer's right is already checked.
    if !deletes && key.split(|byte| *byte == b'-').next() == Some(topic.as_bytes()) {
        return Ok(());
    }
    let stream = StreamName::new(&String::from_utf8_lossy(facts.described().unwrap_or(key))).ok();
    // A plain id, such as a number or a UUID, claims no category, unless a stream has this name.
    let names_category = |stream: &StreamName| {
        let is_event_topic = || catalog.topic(stream.as_str()).is_some_and(|topic| topic.settings.streams);
        !stream.is_uuid() && (is_shared_topic(topic) || stream.as_str().contains('-') || is_event_topic())
    };

    let operation = if deletes { Operation::Delete } else { Operation::Write };
    match stream {
        Some(stream) if names_category(&stream) => {
            let stored_in = stream.topic();
            producer.authorize_stream(operation, stream.category(), stored_in.as_str())?;
            if stored_in.as_str() == topic {
                return Ok(());
            }
        }
        Some(stream) => producer.authorize_if_standalone(operation, &stream)?,
        None => {}
    }

    if deletes { producer.authorize_stream(Operation::Delete, topic, topic) } else { Ok(()) }
}
