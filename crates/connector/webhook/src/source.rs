//! `FROM WEBHOOK`: an endpoint that stores each authentic request as events (`docs/reference/sources/webhook.md`).
//!
//! Any member receives requests, through a route of the node that calls [`Endpoint`]. The leader's part of the source only
//! creates the topic. The events of a delivery get a stream that is named after its id, and are appended on the condition
//! that this stream is new. So the log itself drops a repetition, whichever member receives it.
//!
//! - Who may send: `credentials`
//! - From a request to events: `deliveries`

mod credentials;
mod deliveries;

use async_trait::async_trait;
use bytes::Bytes;
use daybook_connector_api::source::{CaptureError, SourceContext, Upstream, UpstreamKind};
use daybook_connector_statements::options::ConnectorOptions;
use daybook_connector_statements::source::{RequestCheck, SourceDefinition, SourceInput, SourceKind, SourceState};
use daybook_event_store::AppendError;
use reqwest::header::HeaderMap;

pub use self::credentials::Credentials;
pub use self::deliveries::{Deliveries, Stored};

pub const KIND: UpstreamKind = UpstreamKind {
    source: SourceKind {
        names: &["webhook"],
        address: ("topic", "payments"),
        options: &[&[
            "topic",
            "signature",
            "secret",
            "token",
            "check",
            "id_header",
            "id_field",
            "header_names",
            "body",
            "paused",
        ]],
        input: SourceInput::Requests,
        upstream_objects: None,
    },
    upstream: |_| Box::new(WebhookUpstream),
};

/// The options of a source, with the current values of its secrets.
pub struct Endpoint {
    pub credentials: Credentials,
    pub deliveries: Deliveries,
    source: String,
    options: ConnectorOptions,
}

/// A request that the endpoint has read.
pub struct Received {
    pub headers: HeaderMap,
    pub body: Bytes,
    pub time_ms: i64,
}

/// Why a request is not stored.
#[derive(Debug)]
pub enum Refusal {
    NotAuthentic(String),
    Invalid(String),
    Append(AppendError),
}

struct WebhookUpstream;

impl Endpoint {
    pub fn of(source: &SourceDefinition) -> Result<Self, CaptureError> {
        let options = source.resolve()?;
        let credentials = Credentials::of(&options)?;
        let deliveries = Deliveries::of(&options, credentials.signer())?;
        Ok(Self { credentials, deliveries, source: source.name.clone(), options })
    }

    /// What SQL must confirm before the request is stored, if the source has the option `check`.
    pub fn condition(&self, request: &Received) -> Option<RequestCheck> {
        let condition = self.options.text("check")?.to_owned();
        let headers = request.headers.keys().map(|name| (name.to_string(), request.header(name.as_str()).into()));
        Some(RequestCheck {
            source: self.source.clone(),
            condition,
            body: request.body.clone(),
            headers: serde_json::Value::Object(headers.collect()).to_string(),
            secret: self.options.text("secret").map(str::to_owned),
            received_ms: request.time_ms,
        })
    }
}

impl Received {
    /// `None` if it is missing, empty or not text.
    fn header(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.headers.get(name)?.as_bytes()).ok().filter(|value| !value.is_empty())
    }
}

#[async_trait]
impl Upstream for WebhookUpstream {
    async fn examine(&self, context: &SourceContext, _is_new: bool) -> Result<Vec<String>, CaptureError> {
        let topic = Endpoint::of(&context.source)?.deliveries.topic;
        let catalog = context.shard().catalog();
        let is_plain =
            catalog.topic(topic.as_str()).is_some_and(|found| !found.settings.streams && !found.is_automatic);
        if is_plain || catalog.is_reserved(topic.as_str()) {
            return Err(CaptureError::new(format!("topic {topic} exists, and is not an event topic"))
                .remedy("Choose a new name, or set its config daybook.streams to true."));
        }
        Ok(Vec::new())
    }

    async fn run(&self, context: &SourceContext) -> Result<(), CaptureError> {
        context.store.event_topic(&Endpoint::of(&context.source)?.deliveries.topic).await?;
        context.status.send_modify(|status| status.state = SourceState::Streaming);
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests;
