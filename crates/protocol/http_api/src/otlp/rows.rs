//! Converts each span or log record of an OpenTelemetry request into one JSON object, a *row*.
//!
//! A request nests its items under their *resource* (the sending service) and *scope* (the library). Each row repeats
//! both, so that it can be read alone.
//!
//! The names of the fields are a stored format: `tables.sql` and the consumers of users read them.

use bytes::Bytes;
use daybook_record::EXPANDED_BYTES_MAX;
use daybook_types::TimestampMs;

use crate::otlp::json_object::{JsonObject, write_hex, write_integer, write_map, write_value};
use crate::otlp::messages::{LogRecord, LogsRequest, Resource, Scope, Span, TracesRequest};
use crate::otlp::{Encoding, ExportError, Signal};

const TRACE_ID_BYTES: usize = 16;
const SPAN_ID_BYTES: usize = 8;

pub enum Row<'a> {
    Valid { trace_id: Option<&'a str>, json: &'a str },
    Invalid { reason: &'static str },
}

/// Decodes a request, and passes its rows to `take`. After an error, the caller must discard them.
pub fn for_each_row(
    signal: Signal,
    encoding: Encoding,
    message: Bytes,
    now: TimestampMs,
    take: &mut dyn FnMut(Row<'_>),
) -> Result<(), ExportError> {
    let mut rows = RowWriter::default();
    match signal {
        Signal::Traces => {
            for resource in encoding.decode::<TracesRequest>(message)?.resource_spans {
                rows.set_resource(&resource.resource, &resource.schema_url);
                for scope in resource.scope_spans {
                    rows.set_scope(&scope.scope, &scope.schema_url);
                    for span in scope.spans {
                        take(match span.check() {
                            Ok(()) => rows.write(&span.trace_id, |row| span.write(row))?,
                            Err(reason) => Row::Invalid { reason },
                        });
                    }
                }
            }
        }
        Signal::Logs => {
            for resource in encoding.decode::<LogsRequest>(message)?.resource_logs {
                rows.set_resource(&resource.resource, &resource.schema_url);
                for scope in resource.scope_logs {
                    rows.set_scope(&scope.scope, &scope.schema_url);
                    for record in scope.log_records {
                        take(rows.write(&record.trace_id, |row| record.write(row, now))?);
                    }
                }
            }
        }
    }
    Ok(())
}

#[derive(Default)]
struct RowWriter {
    /// The fields that consecutive rows share, each after a comma.
    resource: String,
    scope: String,
    trace_id: String,
    json: String,
    /// Every row repeats its resource, so the size of a request does not limit this.
    written_bytes: usize,
}

impl RowWriter {
    fn set_resource(&mut self, resource: &Resource, schema_url: &[u8]) {
        self.resource.clear();
        let mut row = JsonObject(&mut self.resource);

        match resource.attributes.iter().rfind(|pair| pair.key == "service.name") {
            Some(pair) => write_value(row.field("service"), &pair.value),
            None => row.text("service", b"unknown_service"),
        }
        write_map(row.field("resource"), &resource.attributes);
        row.number("resource_dropped_attributes_count", resource.dropped_attributes_count);
        row.text("resource_schema_url", schema_url);
    }

    fn set_scope(&mut self, scope: &Scope, schema_url: &[u8]) {
        self.scope.clear();

        JsonObject::write(JsonObject(&mut self.scope).field("scope"), |object| {
            object.text("name", &scope.name);
            object.text("version", &scope.version);
            object.attributes(&scope.attributes, scope.dropped_attributes_count);
            object.text("schema_url", schema_url);
        });
    }

    fn write(&mut self, trace_id: &[u8], fields: impl FnOnce(&mut JsonObject<'_>)) -> Result<Row<'_>, ExportError> {
        self.trace_id.clear();
        if is_id(trace_id, TRACE_ID_BYTES) {
            write_hex(&mut self.trace_id, trace_id);
        }

        self.json.clear();
        JsonObject::write(&mut self.json, |row| {
            row.text("trace_id", self.trace_id.as_bytes());
            fields(row);
            row.0.push_str(&self.resource);
            row.0.push_str(&self.scope);
        });

        self.written_bytes += self.json.len();
        if self.written_bytes > EXPANDED_BYTES_MAX {
            return Err(ExportError::TooLarge { max: EXPANDED_BYTES_MAX, unit: "bytes as records" });
        }
        Ok(Row::Valid { trace_id: Some(self.trace_id.as_str()).filter(|id| !id.is_empty()), json: &self.json })
    }
}

impl Span {
    fn check(&self) -> Result<(), &'static str> {
        if !is_id(&self.trace_id, TRACE_ID_BYTES) {
            Err("a span needs a trace id of 16 bytes that are not all zero")
        } else if !is_id(&self.span_id, SPAN_ID_BYTES) {
            Err("a span needs a span id of 8 bytes that are not all zero")
        } else {
            Ok(())
        }
    }

    fn write(&self, row: &mut JsonObject<'_>) {
        row.id("span_id", &self.span_id);
        row.id("parent_span_id", &self.parent_span_id);
        row.text("trace_state", &self.trace_state);
        row.number("flags", self.flags);
        row.text("name", &self.name);
        row.variant("kind", self.kind, &["unspecified", "internal", "server", "client", "producer", "consumer"]);

        row.time("start_time", self.start_time_unix_nano);
        row.time("end_time", self.end_time_unix_nano);
        if self.start_time_unix_nano != 0
            && let Some(duration_ns @ 0..) = self.end_time_unix_nano.checked_signed_diff(self.start_time_unix_nano)
        {
            write_integer(row.field("duration_ns"), duration_ns);
        }

        row.variant("status", self.status.code, &["unset", "ok", "error"]);
        row.text("status_message", &self.status.message);
        row.attributes(&self.attributes, self.dropped_attributes_count);

        row.objects("events", &self.events, |event, object| {
            object.time("time", event.time_unix_nano);
            object.text("name", &event.name);
            object.attributes(&event.attributes, event.dropped_attributes_count);
        });
        row.number("dropped_events_count", self.dropped_events_count);

        row.objects("links", &self.links, |link, object| {
            object.id("trace_id", &link.trace_id);
            object.id("span_id", &link.span_id);
            object.text("trace_state", &link.trace_state);
            object.number("flags", link.flags);
            object.attributes(&link.attributes, link.dropped_attributes_count);
        });
        row.number("dropped_links_count", self.dropped_links_count);
    }
}

impl LogRecord {
    fn write(&self, row: &mut JsonObject<'_>, now: TimestampMs) {
        // In OTLP, a log record with an invalid id is valid, and belongs to no span.
        if is_id(&self.span_id, SPAN_ID_BYTES) {
            row.id("span_id", &self.span_id);
        }
        row.number("flags", self.flags);

        let known_ns = [self.time_unix_nano, self.observed_time_unix_nano].into_iter().find(|time| *time != 0);
        row.time("time", known_ns.unwrap_or((now.0 as u64).saturating_mul(1_000_000)));
        row.time("observed_time", self.observed_time_unix_nano);

        row.number("severity_number", self.severity_number);
        row.text("severity_text", &self.severity_text);
        row.text("event_name", &self.event_name);
        write_value(row.field("body"), &self.body);
        row.attributes(&self.attributes, self.dropped_attributes_count);
    }
}

fn is_id(id: &[u8], bytes: usize) -> bool {
    id.len() == bytes && id.iter().any(|byte| *byte != 0)
}
