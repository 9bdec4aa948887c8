//! `format = 'request'`: checks the columns of the sink, and makes a request from each row.
//!
//! Invariant: a value stays one header, one segment of the path or one parameter, whatever characters it has. A row whose
//! value cannot be that is parked. Its reason never quotes the value, which can be a secret.

use std::collections::BTreeMap;

use arrow::array::Array;
use bytes::Bytes;
use daybook_connector_api::sink::{SinkBatch, TargetError, TargetSpec};
use daybook_value::{Cells, type_of_field};
use reqwest::Url;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use serde_json::value::RawValue;
use uuid::Uuid;

use super::public_addresses::AllowedAddresses;
use super::sign_and_send::{Endpoint, Message, http_url, is_request_format};
use crate::standard;

const TEXT: &[&str] = &["text", "varchar"];
const JSON: &[&str] = &["jsonb", "json"];
/// Its value replaces the origin or the version of the row in the id of its request.
const ID_COLUMN: &str = "webhook_id";
/// The name of each column, and the names of the types that it can have.
const COLUMNS: [(&str, &[&str]); 7] = [
    ("body", &["jsonb", "json", "text", "varchar", "bytea"]),
    ("headers", JSON),
    ("url", TEXT),
    ("path", &["_text", "_varchar"]),
    ("query", JSON),
    ("secret", TEXT),
    (ID_COLUMN, &["text", "varchar", "uuid", "int8", "int4"]),
];
/// Parked rows are shown without these.
pub(super) const SECRET_COLUMNS: &[&str] = &["headers", "url", "path", "query", "secret"];
/// They belong to the URL of the options, and must not reach that of a row.
const OPTIONS_OF_OWN_URL: [&str; 5] = ["url", "path", "secret", "authorization", "tls_certificate"];
/// They would change where a request goes or where it ends.
const TRANSPORT_HEADERS: [&str; 8] =
    ["host", "content-length", "transfer-encoding", "connection", "upgrade", "expect", "te", "trailer"];

/// The columns of a sink, after their check.
pub(super) struct RequestColumns {
    indexes: BTreeMap<&'static str, usize>,
    /// Only with the column `url`.
    allowed: Option<AllowedAddresses>,
}

/// The rows of one batch.
pub(super) struct RowRequests<'a> {
    columns: &'a RequestColumns,
    endpoint: &'a Endpoint,
    cells: Vec<Cells>,
}

impl RequestColumns {
    /// `None` for a sink with another format.
    pub fn of(spec: &TargetSpec) -> Result<Option<Self>, TargetError> {
        if !is_request_format(&spec.options)? {
            return Ok(None);
        }

        let invalid = |problem: String| Err(TargetError::Invalid(format!("with format = 'request', {problem}")));
        let mut indexes = BTreeMap::new();
        for (index, field) in spec.schema.fields().iter().enumerate() {
            let found = type_of_field(field);
            match COLUMNS.iter().find(|(name, _)| name == field.name()) {
                Some((name, types)) if types.contains(&found.name()) => _ = indexes.insert(*name, index),
                Some((name, types)) => {
                    let wanted = types[0].strip_prefix('_').map_or(types[0].to_owned(), |item| format!("{item}[]"));
                    return invalid(format!(
                        "the column {name} cannot have the type {}; make it {wanted}",
                        found.name()
                    ));
                }
                None if spec.key.contains(&index) => {}
                None => {
                    return invalid(format!(
                        "the column {} would not be sent; the columns are body, headers, url, path, query, secret and \
                         webhook_id, and those of the option key",
                        field.name()
                    ));
                }
            }
        }

        if !indexes.contains_key("body") {
            return invalid(
                "the sink needs the column body, as in jsonb_build_object('text', note) AS body".to_owned(),
            );
        }
        let has_url = indexes.contains_key("url");
        if let Some(option) = OPTIONS_OF_OWN_URL.iter().find(|option| has_url && spec.options.get(option).is_some()) {
            return invalid(format!(
                "a sink with the column url cannot have the option {option}, also not from its connection; \
                 use the columns path, secret and headers"
            ));
        }
        Ok(Some(Self { indexes, allowed: has_url.then(|| AllowedAddresses::of(&spec.options)).transpose()? }))
    }

    /// Whether rows can go to different receivers.
    pub fn choose_receiver(&self) -> bool {
        self.indexes.contains_key("url") || self.indexes.contains_key("path")
    }

    pub fn id_index(&self) -> Option<usize> {
        self.indexes.get(ID_COLUMN).copied()
    }

    pub fn allowed_addresses(&self) -> Option<&AllowedAddresses> {
        self.allowed.as_ref()
    }

    pub fn of_batch<'a>(&'a self, batch: &SinkBatch, endpoint: &'a Endpoint) -> Result<RowRequests<'a>, TargetError> {
        // The tables of a sink share one client, which is made for the first of them.
        if self.allowed.is_some() == endpoint.url.is_some() {
            return Err(TargetError::invalid("either all tables of the sink or none must have the column url"));
        }
        Ok(RowRequests { columns: self, endpoint, cells: batch.cells()? })
    }
}

impl RowRequests<'_> {
    /// The error says why the row cannot be sent.
    pub fn message(&self, row: usize, id: Uuid) -> Result<Message, String> {
        let (body, content_type) = match self.cells("body", row) {
            Some(Cells::Json(texts) | Cells::Jsonb(texts)) => (texts.value(row).as_bytes(), "application/json"),
            Some(Cells::Text(texts)) => (texts.value(row).as_bytes(), "text/plain; charset=utf-8"),
            Some(Cells::Bytea(bytes)) => (bytes.value(row), "application/octet-stream"),
            _ => return Err("its column body is NULL".to_owned()),
        };

        let mut headers = self.headers(row)?;
        headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static(content_type));
        let keys = self.text("secret", row).map(standard::keys_of).transpose();
        let keys = keys.map_err(|problem| format!("its column {problem}"))?;
        Ok(Message { id, body: Bytes::copy_from_slice(body), headers, url: Some(self.url(row)?), keys })
    }

    fn headers(&self, row: usize) -> Result<HeaderMap, String> {
        let mut headers = HeaderMap::new();
        for (name, value) in self.pairs("headers", row)? {
            let name = HeaderName::try_from(name).map_err(|_| "its column headers has an invalid name")?;
            let is_taken = name == AUTHORIZATION && self.endpoint.authorization.is_some();
            if is_taken || TRANSPORT_HEADERS.contains(&name.as_str()) || name.as_str().starts_with("webhook-") {
                return Err(format!("a row cannot set the header {name}"));
            }

            let value = HeaderValue::from_bytes(value.as_bytes());
            let value =
                value.map_err(|_| format!("its header {name} has a line break or another control character"))?;
            headers.try_insert(name, value).map_err(|_| "its column headers has too many fields")?;
        }
        Ok(headers)
    }

    fn url(&self, row: usize) -> Result<Url, String> {
        let url = self.endpoint.url.clone().or_else(|| http_url(self.text("url", row)?));
        let mut url = url.ok_or("its column url is not a URL that starts with https:// or http://")?;
        self.columns.allowed.iter().try_for_each(|allowed| allowed.check_literal(&url))?;

        if self.columns.indexes.contains_key("path") {
            let segments = self.segments(row).ok_or(
                "its column path is NULL, or has a segment that is NULL, empty, . or .., or has a control character",
            )?;
            url.path_segments_mut().map_err(|()| "its URL cannot have a path")?.pop_if_empty().extend(segments);
        }
        for (name, value) in self.pairs("query", row)? {
            if url.query_pairs().any(|(given, _)| given == name) {
                return Err(format!("its URL already has the parameter {name}"));
            }
            url.query_pairs_mut().append_pair(&name, &value);
        }
        Ok(url)
    }

    /// `None` if one of them would not stay a segment.
    fn segments(&self, row: usize) -> Option<Vec<&str>> {
        let Cells::Array(lists, items, _) = self.cells("path", row)? else { return None };
        let Cells::Text(texts) = &**items else { return None };
        let offsets = lists.value_offsets();
        let segments =
            (offsets[row] as usize..offsets[row + 1] as usize).map(|at| texts.is_valid(at).then(|| texts.value(at)));
        let is_segment = |text: &&str| !matches!(*text, "" | "." | "..") && !text.contains(char::is_control);
        segments.map(|segment| segment.filter(is_segment)).collect()
    }

    /// The fields of a JSON object as texts, without those that are null.
    fn pairs(&self, column: &str, row: usize) -> Result<Vec<(String, String)>, String> {
        let fields =
            serde_json::from_str::<BTreeMap<String, Option<&RawValue>>>(self.text(column, row).unwrap_or("{}"));
        let fields = fields.map_err(|_| format!("its column {column} is not a JSON object"))?;
        let text = |value: &RawValue| serde_json::from_str(value.get()).unwrap_or_else(|_| value.get().to_owned());
        Ok(fields.into_iter().filter_map(|(name, value)| Some((name, text(value?)))).collect())
    }

    fn text(&self, column: &str, row: usize) -> Option<&str> {
        match self.cells(column, row)? {
            Cells::Text(texts) | Cells::Json(texts) | Cells::Jsonb(texts) => Some(texts.value(row)),
            _ => None,
        }
    }

    /// `None` if the column is missing, or if its value in `row` is NULL.
    fn cells(&self, column: &str, row: usize) -> Option<&Cells> {
        self.cells.get(*self.columns.indexes.get(column)?).filter(|cells| !cells.is_null(row))
    }
}
