//! Receives the traces and logs of other programs in OpenTelemetry's protocol (OTLP), over HTTP and gRPC, and stores
//! them in topics (`docs/reference/opentelemetry.md`). Each span or log record becomes one JSON record, so that tables
//! and consumers can read it without a schema.
//!
//! `transport` unwraps a request, `messages` decodes it, `rows` writes each span or log record as JSON, `batches` groups
//! the rows by partition, and `receiver` appends them.
//!
//! `OtlpReceiver` (`otlp/receiver.rs`) handles one export in `respond`, for both transports. This file declares its
//! routes, and names the topics: `otel_spans` and `otel_logs` by default.

mod batches;
mod error_code;
mod json_object;
mod messages;
mod receiver;
mod rows;
#[cfg(test)]
mod tests;
mod transport;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use daybook_listen::route::Permission::{ByHandler, SignedIn};
use daybook_listen::route::{Client, JSON, Parameter, Problem, Route, Routes, State};
use daybook_types::TopicName;
use serde_json::Value;

pub use crate::otlp::error_code::ExportError;
pub use crate::otlp::messages::Encoding;
pub use crate::otlp::receiver::OtlpReceiver;
pub use crate::otlp::rows::{Row, for_each_row};

const PREFIX_HEADER: &str = "daybook-topic-prefix";
const PREFIX: &[Parameter] =
    &[Parameter::header::<String>(PREFIX_HEADER, "Replaces `otel` in the names of the topics.")];

/// A kind of telemetry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    Traces,
    Logs,
}

impl OtlpReceiver {
    pub fn routes(self) -> Routes {
        let receiver = Arc::new(self);
        let tables = Route::get("/otlp/tables.sql", "Get the statements that create the tables", SignedIn);

        let routes = Routes::group("OpenTelemetry", ()).add(tables.parameters(PREFIX), table_statements).finish();
        routes.merge(Signal::Traces.routes(Arc::clone(&receiver))).merge(Signal::Logs.routes(receiver))
    }
}

impl Signal {
    fn routes(self, receiver: Arc<OtlpReceiver>) -> Routes {
        let (path, summary, service) = match self {
            Self::Traces => ("/v1/traces", "Write spans with OTLP", "trace.v1.TraceService"),
            Self::Logs => ("/v1/logs", "Write log records with OTLP", "logs.v1.LogsService"),
        };
        let rights = ByHandler("WRITE on the topic, and CREATE if it does not exist");
        let export = move |State(receiver): State<Arc<OtlpReceiver>>, client: Client, request: Request| async move {
            receiver.respond(self, &client, request).await
        };

        // Each status has two possible bodies: OTLP's error from the handler, or a problem document if the listener has
        // refused the request before it.
        let mut http = Route::post(path, summary, rights).parameters(PREFIX).accepts::<Value>(JSON);
        for status in [400, 403, 409, 413, 415, 429, 503] {
            http = http.returns::<Value>(status, JSON).returns::<Value>(status, Problem::MEDIA_TYPE);
        }
        let http = Routes::group("OpenTelemetry", Arc::clone(&receiver)).add(http.returns::<Value>(200, JSON), export);

        let grpc = Route::grpc(&format!("opentelemetry.proto.collector.{service}"), "Export", rights);
        let service = Router::new().route(&grpc.path, post(export)).with_state(receiver);
        http.finish().merge(Routes::grpc(service, vec![grpc]))
    }

    fn items(self) -> &'static str {
        match self {
            Self::Traces => "spans",
            Self::Logs => "logs",
        }
    }

    fn topic(self, headers: &HeaderMap) -> Result<TopicName, ExportError> {
        let prefix =
            headers.get(PREFIX_HEADER).map_or("otel".into(), |value| String::from_utf8_lossy(value.as_bytes()));
        TopicName::new(&format!("{prefix}_{}", self.items()))
            .map_err(|error| ExportError::malformed(format!("the header {PREFIX_HEADER} is invalid: {error}")))
    }
}

async fn table_statements(headers: HeaderMap) -> Result<(StatusCode, String), Problem> {
    let topic = |signal: Signal| signal.topic(&headers).map_err(|error| Problem::malformed(error.to_string()));
    let spans = topic(Signal::Traces)?;
    let logs = topic(Signal::Logs)?;

    Ok((StatusCode::OK, format!(include_str!("otlp/tables.sql"), spans = spans, logs = logs)))
}
