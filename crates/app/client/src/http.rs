//! The blocking HTTP client with which commands call the server's API.
//!
//! It adds the credentials, sends and receives JSON, and can read all pages of a list. The server reports errors as
//! *problem documents* (RFC 9457), which become an [`HttpError`] that says whether a retry can help.

use std::io::BufReader;
use std::time::Duration;

use anyhow::Context;
use daybook_net::ClientTls;
use daybook_net::blocking::{self, BodyReader};
use daybook_net::http::{self, RequestError};
use daybook_registry::RegistryClient;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{RequestBuilder, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::addresses::Protocol;
use crate::session::Session;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time until a response begins, and between its parts. It is long, because an append waits for the disk, and a read
/// can wait until the server has applied an earlier write that the client wants to see in the result.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum response size. A page is far smaller unless it contains very large events.
const ANSWER_BYTES_MAX: usize = 512 * 1024 * 1024;
const PAGE_ITEMS_MAX: usize = 1_000;

#[derive(Debug)]
pub struct Client {
    /// The schema registry of the same server. Pass its requests to [`Self::wait`].
    pub registry: RegistryClient,
    http: reqwest::Client,
    without_timeout: reqwest::Client,
    scheme: &'static str,
    address: String,
}

#[derive(Debug, Error)]
pub enum HttpError {
    /// The outcome of the request is unknown.
    #[error("request to the server at {address} failed: {source}")]
    Unreachable { address: String, source: RequestError },
    /// The request cannot be sent, or its answer is too large.
    #[error(transparent)]
    Invalid(RequestError),
    /// The server reported an error.
    #[error("{}", problem_text(.title, .detail))]
    Problem { status: u16, kind: String, title: String, detail: String },
    #[error("the server at {address} returned {status}, which is not a Daybook response")]
    Foreign { address: String, status: u16 },
}

#[derive(Deserialize, Serialize)]
pub struct Page<T> {
    pub items: Vec<T>,
    pub total: usize,
}

/// The fields of a problem document that are shown to the user.
#[derive(Deserialize)]
struct ProblemDocument {
    #[serde(rename = "type")]
    kind: String,
    title: String,
    status: u16,
    #[serde(default)]
    detail: String,
}

fn problem_text(title: &str, detail: &str) -> String {
    if detail.is_empty() { title.to_owned() } else { detail.to_owned() }
}

impl HttpError {
    /// Whether a retry may succeed.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Unreachable { source, .. } => daybook_net::tls_failure(source).is_none(),
            Self::Problem { status, .. } => *status == StatusCode::SERVICE_UNAVAILABLE.as_u16(),
            Self::Invalid(_) | Self::Foreign { .. } => false,
        }
    }

    /// The schema registry has Confluent's form of errors.
    fn of_registry(status: StatusCode, document: &[u8]) -> Option<Self> {
        let document: serde_json::Value = serde_json::from_slice(document).ok()?;
        let kind = document.get("error_code")?.to_string();
        let title = document["message"].as_str()?.to_owned();
        Some(Self::Problem { status: status.as_u16(), kind, title, detail: String::new() })
    }

    /// Parses a problem document.
    pub fn of_document(document: &[u8]) -> Option<Self> {
        let ProblemDocument { kind, title, status, detail } = serde_json::from_slice(document).ok()?;
        // The last part of the name identifies the problem.
        let kind = kind.rsplit(':').next().unwrap_or_default().to_owned();
        Some(Self::Problem { status, kind, title, detail })
    }
}

impl Client {
    /// A client of the server that the user has named.
    pub fn new(session: &Session) -> anyhow::Result<Self> {
        Self::at(session, session.address(Protocol::Http)?)
    }

    pub fn at(session: &Session, address: &str) -> anyhow::Result<Self> {
        let credentials = &session.credentials;
        let tls = credentials.tls()?.or_else(|| address.starts_with("https://").then(ClientTls::of_system));
        let scheme = if tls.is_some() { "https" } else { "http" };
        let tls = tls.unwrap_or_else(ClientTls::without_roots);

        let mut headers = HeaderMap::new();
        if let Some(authorization) = credentials.authorization()? {
            let mut value = HeaderValue::try_from(authorization).context("--api-token is invalid")?;
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }

        // The server is usually local, so ignore proxy settings in the environment.
        let builder =
            || http::client_builder(&tls).no_proxy().connect_timeout(CONNECT_TIMEOUT).default_headers(headers.clone());
        let http = builder().read_timeout(ANSWER_TIMEOUT).build()?;
        // Accept a URL pasted from a browser.
        let address =
            address.trim_start_matches("http://").trim_start_matches("https://").trim_end_matches('/').to_owned();
        let registry = RegistryClient::new(http.clone(), &format!("{scheme}://{address}"));
        let registry = registry.with_context(|| format!("{address} is not an address; write HOST:PORT"))?;
        Ok(Self { registry, http, without_timeout: builder().build()?, scheme, address })
    }

    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, HttpError> {
        self.answer(self.http.get(self.url(path)?))
    }

    /// All items of a list that the server returns in pages.
    pub fn get_all<T: DeserializeOwned>(&self, list: &Target) -> Result<Vec<T>, HttpError> {
        let mut items = Vec::new();
        loop {
            let page: Page<T> =
                self.get(&list.clone().with("offset", items.len()).with("limit", PAGE_ITEMS_MAX).text())?;
            let is_empty = page.items.is_empty();
            items.extend(page.items);
            if is_empty || items.len() >= page.total {
                return Ok(items);
            }
        }
    }

    pub fn post<T: DeserializeOwned>(&self, path: &str, body: &str) -> Result<T, HttpError> {
        self.answer(self.http.post(self.url(path)?).header(CONTENT_TYPE, "application/json").body(body.to_owned()))
    }

    /// For a request whose time grows with the size of a topic.
    pub fn post_without_timeout<T: DeserializeOwned>(&self, path: &str, body: &str) -> Result<T, HttpError> {
        let request = self.without_timeout.post(self.url(path)?);
        self.answer(request.header(CONTENT_TYPE, "application/json").body(body.to_owned()))
    }

    pub fn post_bytes(&self, path: &str, body: &[u8]) -> Result<Vec<u8>, HttpError> {
        let request = self.http.post(self.url(path)?).header(CONTENT_TYPE, "application/octet-stream");
        self.wait(http::fetch(request.body(body.to_vec()), ANSWER_BYTES_MAX))
    }

    pub fn delete<T: DeserializeOwned>(&self, path: &str) -> Result<T, HttpError> {
        self.answer(self.http.delete(self.url(path)?))
    }

    /// Opens a stream of server-sent events, starting after `last_event_id`.
    pub fn follow(&self, path: &str, last_event_id: Option<u64>) -> Result<BufReader<BodyReader>, HttpError> {
        let mut request = self.without_timeout.get(self.url(path)?).header("accept", "text/event-stream");
        if let Some(id) = last_event_id {
            request = request.header("last-event-id", id.to_string());
        }

        let response = self.wait(async {
            let opened = tokio::time::timeout(ANSWER_TIMEOUT, http::open(request)).await;
            opened.map_err(|_| RequestError::Failed { cause: "it does not answer".to_owned(), tls: None })?
        })?;
        Ok(BufReader::new(BodyReader::new(response)))
    }

    /// Blocks until a request to this server is complete.
    pub fn wait<T: Send>(&self, request: impl Future<Output = Result<T, RequestError>> + Send) -> Result<T, HttpError> {
        blocking::wait(request).map_err(|error| match error {
            RequestError::Refused { status, body, .. } => HttpError::of_document(&body)
                .or_else(|| HttpError::of_registry(status, &body))
                .unwrap_or_else(|| self.foreign(status)),
            RequestError::Malformed(_) => self.foreign(StatusCode::OK),
            RequestError::Invalid(_) => HttpError::Invalid(error),
            source => HttpError::Unreachable { address: self.address.clone(), source },
        })
    }

    fn answer<T: DeserializeOwned>(&self, request: RequestBuilder) -> Result<T, HttpError> {
        let body = self.wait(http::fetch(request, ANSWER_BYTES_MAX))?;
        serde_json::from_slice(&body).map_err(|_| self.foreign(StatusCode::OK))
    }

    fn foreign(&self, status: StatusCode) -> HttpError {
        HttpError::Foreign { address: self.address.clone(), status: status.as_u16() }
    }

    fn url(&self, path: &str) -> Result<String, HttpError> {
        let without_query = path.split_once('?').map_or(path, |(path, _)| path);
        http::check_segments(without_query.split('/')).map_err(HttpError::Invalid)?;
        Ok(format!("{}://{}{path}", self.scheme, self.address))
    }
}

/// Percent-encodes text for a URL path or query.
pub fn encoded(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => encoded.push(char::from(byte)),
            _ => encoded.push_str(&format!("%{byte:02X}")),
        }
    }
    encoded
}

/// A URL path with its query parameters.
#[derive(Clone, Debug)]
pub struct Target {
    path: String,
    query: Vec<(&'static str, String)>,
}

impl Target {
    pub fn new(path: impl Into<String>) -> Self {
        Self { path: path.into(), query: Vec::new() }
    }

    pub fn stream(name: &str) -> Self {
        Self::new(format!("/streams/{}", encoded(name)))
    }

    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl ToString) -> Self {
        self.query.push((name, value.to_string()));
        self
    }

    #[must_use]
    pub fn with_any(self, name: &'static str, value: Option<impl ToString>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    #[must_use]
    pub fn with_all(mut self, name: &'static str, values: &[String]) -> Self {
        self.query.extend(values.iter().map(|value| (name, value.clone())));
        self
    }

    pub fn text(&self) -> String {
        let mut text = self.path.clone();
        for (index, (name, value)) in self.query.iter().enumerate() {
            let separator = if index == 0 { '?' } else { '&' };
            text.push_str(&format!("{separator}{name}={}", encoded(value)));
        }
        text
    }
}

#[cfg(test)]
mod tests;
