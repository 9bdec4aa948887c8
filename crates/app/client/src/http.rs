//! A client of the HTTP API: JSON in and out, problem documents as errors.

use std::io::{BufReader, Read};
use std::time::Duration;

use anyhow::Context;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use ureq::http::{HeaderValue, Request, Response, StatusCode, header};
use ureq::middleware::MiddlewareNext;
use ureq::{Agent, Body, SendBody};

use crate::addresses::Protocol;
use crate::session::Session;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time until a response begins. An append waits for the disk, and a read for its token.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum response size. A page is far smaller unless it contains very large events.
const ANSWER_BYTES_MAX: u64 = 512 * 1024 * 1024;
const PAGE_ITEMS_MAX: usize = 1_000;

#[derive(Debug)]
pub struct Client {
    agent: Agent,
    scheme: &'static str,
    address: String,
}

#[derive(Debug, Error)]
pub enum HttpError {
    /// The outcome of the request is unknown.
    #[error("request to the server at {address} failed: {source}")]
    Unreachable { address: String, source: ureq::Error },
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
            Self::Unreachable { source: ureq::Error::Io(error), .. } => daybook_listen::tls_failure(error).is_none(),
            Self::Unreachable { .. } => true,
            Self::Problem { status, .. } => *status == StatusCode::SERVICE_UNAVAILABLE.as_u16(),
            Self::Foreign { .. } => false,
        }
    }

    /// The schema registry has Confluent's form of errors.
    fn of_registry(status: StatusCode, document: &[u8]) -> Option<Self> {
        let document: serde_json::Value = serde_json::from_slice(document).ok()?;
        let (kind, title) = (document.get("error_code")?.to_string(), document["message"].as_str()?.to_owned());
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
        let scheme = if credentials.tls()?.is_some() || address.starts_with("https://") { "https" } else { "http" };
        let authorization =
            credentials.authorization()?.map(HeaderValue::try_from).transpose().context("--api-token is invalid")?;
        let sign_in = move |mut request: Request<SendBody>, next: MiddlewareNext| {
            request.headers_mut().extend(authorization.clone().map(|value| (header::AUTHORIZATION, value)));
            next.handle(request)
        };
        let config = Agent::config_builder()
            .tls_config(credentials.http_tls()?)
            .middleware(sign_in)
            .http_status_as_error(false)
            // The server is usually local, so ignore proxy settings in the environment.
            .proxy(None)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_recv_response(Some(ANSWER_TIMEOUT))
            .build();
        // Accept a URL pasted from a browser.
        let address =
            address.trim_start_matches("http://").trim_start_matches("https://").trim_end_matches('/').to_owned();
        Ok(Self { agent: config.into(), scheme, address })
    }

    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, HttpError> {
        self.answer(self.agent.get(self.url(path)).call())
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
        let request = self.agent.post(self.url(path)).header("content-type", "application/json");
        self.answer(request.send(body))
    }

    /// For a request whose time grows with the size of a topic.
    pub fn post_without_timeout<T: DeserializeOwned>(&self, path: &str, body: &str) -> Result<T, HttpError> {
        let request = self.agent.post(self.url(path)).config().timeout_recv_response(None).build();
        self.answer(request.header("content-type", "application/json").send(body))
    }

    pub fn post_bytes(&self, path: &str, body: &[u8]) -> Result<Vec<u8>, HttpError> {
        let request = self.agent.post(self.url(path)).config().timeout_recv_body(Some(ANSWER_TIMEOUT)).build();
        let mut response = self.checked(request.header("content-type", "application/octet-stream").send(body))?;
        response
            .body_mut()
            .with_config()
            .limit(ANSWER_BYTES_MAX)
            .read_to_vec()
            .map_err(|source| self.unreachable(source))
    }

    pub fn delete<T: DeserializeOwned>(&self, path: &str) -> Result<T, HttpError> {
        self.answer(self.agent.delete(self.url(path)).call())
    }

    /// Opens a stream of server-sent events, starting after `last_event_id`.
    pub fn follow(&self, path: &str, last_event_id: Option<u64>) -> Result<BufReader<impl Read + use<>>, HttpError> {
        let mut request = self.agent.get(self.url(path)).header("accept", "text/event-stream");
        if let Some(id) = last_event_id {
            request = request.header("last-event-id", id.to_string());
        }
        let response = self.checked(request.call())?;
        Ok(BufReader::new(response.into_body().into_reader()))
    }

    fn answer<T: DeserializeOwned>(&self, answer: Result<Response<Body>, ureq::Error>) -> Result<T, HttpError> {
        let mut response = self.checked(answer)?;
        let status = response.status().as_u16();
        let body = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_vec();
        let body = body.map_err(|source| self.unreachable(source))?;
        serde_json::from_slice(&body).map_err(|_| HttpError::Foreign { address: self.address.clone(), status })
    }

    fn checked(&self, answer: Result<Response<Body>, ureq::Error>) -> Result<Response<Body>, HttpError> {
        let mut response = answer.map_err(|source| self.unreachable(source))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = response.body_mut().read_to_vec().map_err(|source| self.unreachable(source))?;
        let foreign = HttpError::Foreign { address: self.address.clone(), status: status.as_u16() };
        Err(HttpError::of_document(&body).or_else(|| HttpError::of_registry(status, &body)).unwrap_or(foreign))
    }

    fn unreachable(&self, source: ureq::Error) -> HttpError {
        HttpError::Unreachable { address: self.address.clone(), source }
    }

    fn url(&self, path: &str) -> String {
        format!("{}://{}{path}", self.scheme, self.address)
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
        for (place, (name, value)) in self.query.iter().enumerate() {
            let separator = if place == 0 { '?' } else { '&' };
            text.push_str(&format!("{separator}{name}={}", encoded(value)));
        }
        text
    }
}

#[cfg(test)]
mod tests;
