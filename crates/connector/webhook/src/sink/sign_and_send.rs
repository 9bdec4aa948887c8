//! Signs and sends the requests of a webhook sink as in Standard Webhooks 1.0, and interprets the answers. A row that
//! the receiver refuses is *parked*: it is set aside for a retry, and other rows continue.
//!
//! The status 500 can mean a fault of one row, or an outage. Such rows are parked while the receiver accepts others. If
//! too many fail without an accepted row between them, a ping decides whether it is an outage.
//!
//! A row can also make the receiver crash or exceed the timeout. The sink then gets no answer, or a gateway's status such as
//! 504. That counts like the status 500 if the receiver answers a ping between two attempts for the row.

use std::num::NonZeroU8;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, UNIX_EPOCH};

use aws_lc_rs::hmac;
use bytes::Bytes;
use daybook_connector_api::sink::{TargetError, TargetOptions};
use daybook_net::http::RequestError;
use daybook_net::retry::{Retry, SendError, is_busy, send_while};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap};
use reqwest::{Client, Request, Response, Url};
use uuid::Uuid;

use super::public_addresses::AllowedAddresses;
use crate::standard;

const DEFAULT_CONCURRENCY: usize = 8;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a message that fails is repeated. Otherwise a receiver that fails one request in a hundred would rarely complete
/// a batch, and never a load.
const FAILURE_TIME_MAX: Duration = Duration::from_secs(4);
/// The attempts that a message gets in any case, however long each of them takes.
const ATTEMPTS_MIN: usize = 2;
/// How much of a refusal is stored with the parked row.
const REASON_BYTES_MAX: usize = 500;
/// How many failed or unanswered rows can be parked after an accepted row, besides those that were being sent with it.
const FAILED_ROWS_MAX: usize = 8;
/// The same before the first accepted row. It is low because a sink connects repeatedly during an outage.
const FIRST_FAILED_ROWS_MAX: usize = 1;

/// Clones share their connections, and their count of failed rows.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub concurrency: usize,
    /// How many more failed or unanswered rows can be parked.
    failed_rows_left: Arc<AtomicUsize>,
    /// A parked upsert keeps only its latest change, so many failures then count as an outage even if a ping succeeds.
    needs_every_change: bool,
    /// A receiver with a format of its own would take a ping for a request.
    takes_pings: bool,
    client: Client,
    /// `None` if each row has its own.
    pub url: Option<Url>,
    /// Several while a secret is being replaced. Without any, requests are not signed.
    keys: Vec<hmac::Key>,
    pub authorization: Option<String>,
    timeout: Duration,
    /// The name of the sink, for pings.
    sink: String,
}

pub(super) struct Message {
    pub id: Uuid,
    pub body: Bytes,
    pub headers: HeaderMap,
    /// These two replace those of the endpoint.
    pub url: Option<Url>,
    pub keys: Option<Vec<hmac::Key>>,
}

/// An answer that can depend on the message.
enum Answer {
    Accepted,
    Refused(String),
    /// The status 500, with the reason.
    Failed(String),
    /// No answer, or a status that reports a timeout or a crash, with the reason.
    Unanswered(String),
}

impl Message {
    /// Builds the id and the JSON body of an event. Each of `fields` starts with a comma. The name of a sink needs no
    /// escapes.
    pub fn new(id: Uuid, event_type: &str, sink: &str, fields: &str) -> Self {
        let body = format!(r#"{{"type":"{event_type}","sink":"{sink}"{fields}}}"#);
        Self { id, body: body.into(), headers: HeaderMap::new(), url: None, keys: None }
    }
}

impl Answer {
    /// For a message without a row. A receiver may refuse the types that it does not know.
    fn check_available(&self) -> Result<(), TargetError> {
        match self {
            Self::Accepted | Self::Refused(_) => Ok(()),
            Self::Failed(_) => Err(outage()),
            Self::Unanswered(reason) => Err(TargetError::unavailable(reason)),
        }
    }
}

impl Endpoint {
    /// `allowed` is given if each row has its own URL.
    pub fn new(sink: &str, options: &TargetOptions, allowed: Option<&AllowedAddresses>) -> Result<Self, TargetError> {
        let invalid_url = || TargetError::invalid("the option url must be a URL that starts with https:// or http://");
        let (url, client) = match allowed {
            Some(allowed) => (None, allowed.client(options)?),
            None => (Some(http_url(options.required("url")?).ok_or_else(invalid_url)?), options.http_client()?),
        };

        let secret =
            if is_request_format(options)? { options.get("secret") } else { Some(options.required("secret")?) };
        let keys = secret.map(standard::keys_of).transpose();
        let keys = keys.map_err(|problem| TargetError::Invalid(format!("the option {problem}")))?.unwrap_or_default();

        let concurrency = options.parsed::<NonZeroU8>("concurrency")?;
        Ok(Self {
            concurrency: concurrency.map_or(DEFAULT_CONCURRENCY, |count| count.get().into()),
            failed_rows_left: Arc::new(AtomicUsize::new(FIRST_FAILED_ROWS_MAX)),
            needs_every_change: needs_every_change(options)?,
            takes_pings: !is_request_format(options)?,
            client,
            url,
            keys,
            authorization: options.get("authorization").map(str::to_owned),
            timeout: options.duration("timeout")?.unwrap_or(DEFAULT_TIMEOUT),
            sink: sink.to_owned(),
        })
    }

    /// A clone whose URL ends with the option `path`.
    pub fn with_path(&self, options: &TargetOptions) -> Result<Self, TargetError> {
        let mut endpoint = self.clone();
        if let (Some(path), Some(url)) = (path_in(options)?, &mut endpoint.url) {
            url.set_path(&format!("{}/{path}", url.path().trim_end_matches('/')));
        }
        Ok(endpoint)
    }

    pub async fn ping(&self) -> Result<(), TargetError> {
        if !self.takes_pings {
            return Ok(());
        }
        let message = Message::new(Uuid::new_v4(), "sink.ping", &self.sink, "");
        answer_in(self.post(&message).await).await?.check_available()
    }

    /// Sends a message that has no row, and so cannot be parked.
    pub async fn deliver_notice(&self, message: &Message) -> Result<(), TargetError> {
        self.deliver(message, false).await?.check_available()
    }

    /// Returns the reason if the row must be parked. `is_parked` says that this row, or an earlier one with its key, is
    /// parked already, so its failure is no sign of an outage.
    pub async fn deliver_row(&self, message: &Message, is_parked: bool) -> Result<Option<String>, TargetError> {
        let mut answer = self.deliver(message, is_parked).await?;
        if matches!(answer, Answer::Unanswered(_)) && !is_parked {
            // An outage can have ended just before the ping, so the row gets one more attempt.
            self.ping().await?;
            answer = answer_in(self.post(message).await).await?;
        }

        match &answer {
            Answer::Accepted => {
                self.failed_rows_left.store(self.concurrency + FAILED_ROWS_MAX, Relaxed);
                Ok(None)
            }
            Answer::Refused(reason) => Ok(Some(reason.clone())),
            Answer::Failed(reason) | Answer::Unanswered(reason) => {
                let count = || self.failed_rows_left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1));
                if !is_parked && count().is_err() {
                    if self.needs_every_change || !self.takes_pings {
                        answer.check_available()?
                    } else {
                        self.ping().await?
                    }
                }
                Ok(Some(reason.clone()))
            }
        }
    }

    /// Makes one attempt. Returns the reason unless the receiver accepts the message.
    pub async fn attempt(&self, message: &Message) -> Option<String> {
        let response = match self.post(message).await {
            Ok(response) => response,
            Err(error) => return Some(RequestError::from(error).to_string()),
        };
        let status = response.status();
        let text = text_of(response).await;
        (!status.is_success()).then(|| format!("the receiver answered {status}: {text}"))
    }

    /// Makes a few more attempts after a failure. A parked row that fails again gets none, because they delay other rows.
    async fn deliver(&self, message: &Message, is_parked: bool) -> Result<Answer, TargetError> {
        let mut retry = Retry::new(FAILURE_TIME_MAX, FAILURE_TIME_MAX);
        let mut attempts = 0;
        loop {
            let answer = answer_in(self.post(message).await).await;
            attempts += 1;
            let may_pass = match &answer {
                Ok(Answer::Failed(_) | Answer::Unanswered(_)) => !is_parked,
                Err(TargetError::Unavailable(_)) => true,
                _ => false,
            };
            if !may_pass || !(retry.back_off().await || attempts < ATTEMPTS_MIN) {
                return answer;
            }
        }
    }

    /// Each attempt has its own signature, because a receiver refuses an old timestamp.
    async fn post(&self, message: &Message) -> Result<Response, SendError> {
        send_while(&self.client, || self.signed(message), is_busy).await
    }

    fn signed(&self, Message { id, body, headers, url, keys }: &Message) -> reqwest::Result<Request> {
        let id = format!("msg_{}", id.simple());
        let timestamp = UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_secs()).to_string();
        let keys = keys.as_ref().unwrap_or(&self.keys);
        let signatures = Vec::from_iter(keys.iter().map(|key| standard::signature(key, &id, &timestamp, body)));

        let url = url.as_ref().or(self.url.as_ref()).expect("the options or the rows have a URL");
        let mut request = (self.client.post(url.clone()).timeout(self.timeout))
            .header(CONTENT_TYPE, "application/json")
            .headers(headers.clone())
            .header("webhook-id", id)
            .header("webhook-timestamp", timestamp);
        if !signatures.is_empty() {
            request = request.header("webhook-signature", signatures.join(" "));
        }
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        request.body(body.clone()).build()
    }
}

pub(super) fn needs_every_change(options: &TargetOptions) -> Result<bool, TargetError> {
    Ok(options.choice("changes", &["latest", "all"])? == "all")
}

/// Whether the columns of a row describe its request.
pub(super) fn is_request_format(options: &TargetOptions) -> Result<bool, TargetError> {
    Ok(options.choice("format", &["events", "request"])? == "request")
}

pub(super) fn http_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"))
}

/// The option `path`, which continues the path of the URL.
pub(super) fn path_in(options: &TargetOptions) -> Result<Option<&str>, TargetError> {
    options
        .get("path")
        .map(|path| daybook_connector_api::sink::target_names::check_path("path", path).map(|()| path))
        .transpose()
}

/// Omits the body of the answer, which can quote a row.
fn outage() -> TargetError {
    TargetError::unavailable("the receiver answered 500 Internal Server Error")
}

/// The beginning of the body. The connection is used again only if the body was read.
async fn text_of(mut response: Response) -> String {
    let mut body = Vec::new();
    while body.len() < REASON_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        body.extend(chunk.iter().take(REASON_BYTES_MAX - body.len()));
    }
    String::from_utf8_lossy(&body).replace(char::is_control, "")
}

async fn answer_in(response: Result<Response, SendError>) -> Result<Answer, TargetError> {
    let response = match response {
        Ok(response) => response,
        Err(error) => {
            let was_sent = !matches!(&error, SendError::Http(error) if error.is_connect());
            return match TargetError::from(error) {
                TargetError::Unavailable(reason) if was_sent => Ok(Answer::Unanswered(reason)),
                error => Err(error),
            };
        }
    };

    let status = response.status();
    let text = text_of(response).await;
    let answered = format!("the receiver answered {status}");
    let reason = || format!("{answered}: {text}");
    match status.as_u16() {
        200..300 => Ok(Answer::Accepted),
        400 | 413 | 422 => Ok(Answer::Refused(reason())),
        500 => Ok(Answer::Failed(reason())),
        409 | 425 | 429 | 503 => Err(TargetError::Unavailable(answered)),
        408 | 501.. => Ok(Answer::Unanswered(answered)),
        401 | 403 => Err(TargetError::Invalid(format!("{answered}; check the options secret and authorization"))),
        _ => Err(TargetError::Invalid(format!("{answered}; check the option url"))),
    }
}
