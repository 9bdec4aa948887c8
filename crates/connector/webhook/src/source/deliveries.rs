//! Turns an authentic request into events, and appends those that the topic does not have yet.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;
use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::options::ConnectorOptions;
use daybook_event_store::{Append, AppendError, EventStore, Expected, StreamAppend, new_event_id};
use daybook_record::event::{NewEvent, StreamName, header};
use daybook_record::json_values;
use daybook_types::TopicName;
use reqwest::header::HeaderName;
use serde_json::value::RawValue;

use super::credentials::{Signer, standard_header};
use super::{Received, Refusal};

const EVENTS_MAX: usize = 10_000;
const TYPE_BYTES_MAX: usize = 255;
/// The type of an event whose sender is not known to name one.
const PLAIN_TYPE: &str = "request";
const CREDENTIAL_HEADERS: [&str; 3] = ["authorization", "proxy-authorization", "cookie"];

/// How a source stores its requests.
pub struct Deliveries {
    pub(super) topic: TopicName,
    signer: Option<Signer>,
    id: Option<IdPlace>,
    header_names: Vec<HeaderName>,
    is_json: bool,
}

/// Where a request has the id by which a repetition is recognized.
enum IdPlace {
    Header(String),
    /// Each JSON value has its own.
    Field(String),
    Standard,
}

/// The numbers of events in a request that were appended, and that were dropped.
#[derive(Debug, PartialEq, Eq)]
pub struct Stored {
    pub new: usize,
    pub repeated: usize,
}

impl Deliveries {
    pub(super) fn of(options: &ConnectorOptions, signer: Option<Signer>) -> Result<Self, CaptureError> {
        let name = options.text("topic").unwrap_or_default();
        let topic = StreamName::new(&format!("{name}-1")).ok().map(|stream| stream.topic());
        let topic = topic.filter(|topic| topic.as_str() == name).ok_or_else(|| {
            CaptureError::new("the option topic must be a name with only letters, digits, dots and underscores")
        })?;

        let is_json = match options.text_or("body", "json").to_ascii_lowercase().as_str() {
            "json" => true,
            "bytes" => false,
            _ => return Err(CaptureError::new("the option body must be 'json' or 'bytes'")),
        };
        let id = match (options.text("id_header"), options.text("id_field")) {
            (Some(header), None) => Some(IdPlace::Header(header.to_owned())),
            (None, Some(field)) if is_json => Some(IdPlace::Field(field.to_owned())),
            (_, Some(_)) => return Err(CaptureError::new("the option id_field needs JSON, and excludes id_header")),
            (None, None) => signer.map(|signer| match signer {
                Signer::Stripe => IdPlace::Field("id".to_owned()),
                Signer::GitHub => IdPlace::Header("x-github-delivery".to_owned()),
                Signer::Standard => IdPlace::Standard,
            }),
        };

        let names = options.text("header_names").into_iter().flat_map(|list| list.split(',')).map(str::trim);
        let header_names = names.map(stored_header).collect::<Result<_, _>>()?;
        Ok(Self { topic, signer, id, header_names, is_json })
    }

    /// The events of a request by their streams, and how many it has. Of several values with one id, the first counts.
    pub fn events(&self, request: &Received) -> Result<(Vec<StreamAppend>, usize), Refusal> {
        let values = match self.is_json {
            true => json_values(&request.body, EVENTS_MAX).map_err(Refusal::Invalid)?,
            false => vec![request.body.clone()],
        };
        let count = values.len();

        let mut streams = Vec::<StreamAppend>::new();
        let mut indexes = HashMap::new();
        for (number, data) in (1..).zip(values) {
            let id = self.id_of(request, &data, number)?;
            let event = self.event(request, data);
            if let Some(index) = indexes.get(&id) {
                let known: &mut StreamAppend = &mut streams[*index];
                known.events.extend((!matches!(self.id, Some(IdPlace::Field(_)))).then_some(event));
                continue;
            }

            let stream = StreamName::new(&format!("{}-{}", self.topic, id.as_deref().unwrap_or_default()));
            let stream = stream.map_err(|error| Refusal::Invalid(format!("the id cannot name a stream: {error}")))?;
            let expected = if id.is_some() { Expected::NoStream } else { Expected::Any };
            indexes.insert(id, streams.len());
            streams.push(StreamAppend { stream, expected, events: vec![event] });
        }
        Ok((streams, count))
    }

    /// Appends the result of [`Self::events`], without the streams that exist.
    pub async fn store(
        store: &EventStore,
        (mut streams, count): (Vec<StreamAppend>, usize),
    ) -> Result<Stored, Refusal> {
        while !streams.is_empty() {
            let known: HashSet<String> =
                match store.append(Append { streams: streams.clone(), ..Append::default() }).await {
                    Ok(_) => break,
                    Err(AppendError::Conflict(all)) => all.iter().map(|each| each.stream.as_str().to_owned()).collect(),
                    Err(AppendError::Tombstoned { stream }) => [stream.as_str().to_owned()].into(),
                    Err(error) => return Err(Refusal::Append(error)),
                };
            let before = streams.len();
            streams.retain(|each| !known.contains(each.stream.as_str()));
            assert!(streams.len() < before, "a refusal names a stream of its append");
        }

        let new = streams.iter().map(|stream| stream.events.len()).sum();
        Ok(Stored { new, repeated: count - new })
    }

    fn id_of(&self, request: &Received, data: &[u8], number: usize) -> Result<Option<String>, Refusal> {
        let (id, kind, name) = match &self.id {
            None => return Ok(None),
            Some(IdPlace::Header(name)) => (request.header(name).map(str::to_owned), "header", name.as_str()),
            Some(IdPlace::Field(name)) => (field_of(data, name), "field", name.as_str()),
            Some(IdPlace::Standard) => (standard_header(request, "id").map(str::to_owned), "header", "webhook-id"),
        };
        id.map(Some).ok_or_else(|| {
            Refusal::Invalid(format!("value {number} of the request has no id: the {kind} {name} is missing or empty"))
        })
    }

    fn event(&self, request: &Received, data: Bytes) -> NewEvent {
        let named = match self.signer {
            Some(Signer::GitHub) => request.header("x-github-event").map(str::to_owned),
            Some(Signer::Stripe | Signer::Standard) => field_of(&data, "type"),
            None => None,
        };
        let event_type = named.filter(|name| name.len() <= TYPE_BYTES_MAX && !name.starts_with('$'));
        let given_type = request.header("content-type").unwrap_or("application/octet-stream");
        let chosen = |name: &HeaderName| {
            Some((name.to_string(), Some(Bytes::copy_from_slice(request.headers.get(name)?.as_bytes()))))
        };

        NewEvent {
            id: new_event_id(),
            event_type: event_type.unwrap_or_else(|| PLAIN_TYPE.to_owned()),
            content_type: if self.is_json { "application/json" } else { given_type }.to_owned(),
            data,
            headers: self.header_names.iter().filter_map(chosen).collect(),
            ..NewEvent::default()
        }
    }
}

fn stored_header(name: &str) -> Result<HeaderName, CaptureError> {
    let is_free =
        |name: &str| !CREDENTIAL_HEADERS.contains(&name) && !header::is_reserved(name) && !name.starts_with("daybook-");
    HeaderName::try_from(name).ok().filter(|name| is_free(name.as_str())).ok_or_else(|| {
        CaptureError::new(format!("the header \"{name}\" cannot be stored"))
            .remedy("List names with commas between them, except for credentials and those that events use themselves.")
    })
}

/// A field of a JSON object that is a number, or a string that is not empty.
fn field_of(json: &[u8], name: &str) -> Option<String> {
    let text = serde_json::from_slice::<BTreeMap<String, &RawValue>>(json).ok()?.get(name)?.get();
    let number = text.starts_with(|first: char| first == '-' || first.is_ascii_digit()).then(|| text.to_owned());
    number.or_else(|| serde_json::from_str(text).ok()).filter(|text| !text.is_empty())
}
