//! Converts one event into JSON-LD, as a *member* of a Linked Data Event Stream (LDES).
//!
//! The data is published as a literal. If it is simple enough that every client can parse it, it is also published as a
//! graph. The metadata, tags and headers of the event are not published.
//!
//! The graph needs a `data_context`: the JSON-LD context that the topic's config `daybook.ldes.context` gives for the
//! data.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chrono::{DateTime, SecondsFormat};
use daybook_event_store::Recorded;
use daybook_types::TimestampMs;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};
use uuid::Uuid;

pub(crate) const POSITION: &str = "daybook:position";
pub(crate) const RECORDED: &str = "dcterms:created";

/// Parsed JSON needs many times the memory of its text. Larger data is published only as a literal.
const GRAPH_BYTES_MAX: usize = 1024 * 1024;

pub(crate) fn of(event: &Recorded, data_context: Option<&Value>) -> Value {
    // Writers can repeat an id, and a restore can repeat a position.
    let name = format!("{} {}", event.position.0, event.id);
    let mut member = json!({
        "@id": Uuid::new_v5(&event.partition.topic.0, name.as_bytes()).urn().to_string(),
        "@type": "daybook:Event",
        POSITION: event.position.0,
        RECORDED: date_time(event.recorded),
        "daybook:stream": event.stream.as_ref().map(|stream| stream.as_str()),
        "daybook:version": event.version.map(|version| version.0),
        "daybook:type": event.event_type,
        "dcterms:identifier": event.id,
    });

    if let Some(time) = event.time.as_ref().and_then(|time| DateTime::parse_from_rfc3339(time).ok()) {
        member["daybook:time"] = literal("xsd:dateTime", time.to_rfc3339());
    }
    if !event.content_type.is_empty() {
        member["dcterms:format"] = event.content_type.as_str().into();
    }

    // A string keeps the digits of large numbers, which a JSON-LD processor would round.
    member["daybook:data"] = match std::str::from_utf8(&event.data) {
        Ok(json) if serde_json::from_str::<IgnoredAny>(json).is_ok() => literal("rdf:JSON", json),
        _ => literal("xsd:base64Binary", BASE64_STANDARD.encode(&event.data)),
    };
    if let Some(graph) = data_context.and_then(|context| graph(&event.data, context)) {
        member["@graph"] = Value::Array(vec![graph]);
    }
    member
}

pub(crate) fn literal(datatype: &str, text: impl Into<String>) -> Value {
    Value::from_iter([("@type", datatype.to_owned()), ("@value", text.into())])
}

pub(crate) fn date_time(time: TimestampMs) -> Value {
    let time = DateTime::from_timestamp_millis(time.0).unwrap_or_default();
    literal("xsd:dateTime", time.to_rfc3339_opts(SecondsFormat::Millis, true))
}

fn graph(data: &[u8], context: &Value) -> Option<Value> {
    if data.len() > GRAPH_BYTES_MAX {
        return None;
    }

    let fields = serde_json::from_slice(data).ok().filter(|fields| is_plain_node(fields, context))?;
    Some([("@context".to_owned(), context.clone())].into_iter().chain(fields).collect())
}

/// Whether the only keywords are a valid `@id` and `@type`. A client that cannot parse one event never passes its page.
fn is_plain_node(fields: &Map<String, Value>, context: &Value) -> bool {
    let mut ids = 0;
    fields.iter().all(|(name, value)| {
        let term = &context[name];
        match term.as_str().or(term["@id"].as_str()).unwrap_or(name) {
            "@id" => {
                ids += 1;
                ids == 1 && value.is_string()
            }
            "@type" => value.as_array().map_or(value.is_string(), |types| types.iter().all(Value::is_string)),
            property => !property.starts_with('@') && is_plain_value(value, context),
        }
    })
}

fn is_plain_value(value: &Value, context: &Value) -> bool {
    match value {
        Value::Object(fields) => is_plain_node(fields, context),
        Value::Array(items) => items.iter().all(|item| is_plain_value(item, context)),
        _ => true,
    }
}
