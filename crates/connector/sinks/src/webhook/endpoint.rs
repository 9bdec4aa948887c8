//! Signs and sends requests as in Standard Webhooks 1.0, and interprets the answers.

use std::time::{Duration, UNIX_EPOCH};

use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use bytes::Bytes;
use daybook_sink_target::{TargetError, TargetOptions};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Client, Response, Url};

/// The minimum of the specification.
const SECRET_BYTES_MIN: usize = 24;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The pauses between the attempts for one message. Without them, a receiver that fails one request in a hundred would
/// rarely complete a batch, and never a load.
const PAUSES_MS: [u64; 4] = [50, 250, 1000, 3000];
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// How much of a refusal is stored with the parked row.
const REASON_BYTES_MAX: usize = 500;

pub(super) struct Endpoint {
    client: Client,
    url: Url,
    /// Several while a secret is being replaced.
    keys: Vec<hmac::Key>,
    authorization: Option<String>,
    timeout: Duration,
}

pub(super) struct Message {
    pub id: String,
    pub body: Bytes,
}

impl Endpoint {
    pub fn new(options: &TargetOptions) -> Result<Self, TargetError> {
        let url = Url::parse(options.required("url")?).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let mut url = url
            .ok_or_else(|| TargetError::invalid("the option url must be a URL that starts with https:// or http://"))?;
        if let Some(path) = path_in(options)? {
            let whole = format!("{}/{path}", url.path().trim_end_matches('/'));
            url.set_path(&whole);
        }

        let keys: Option<Vec<_>> = options.required("secret")?.split_whitespace().map(key_of).collect();
        let keys = keys.filter(|keys| !keys.is_empty()).ok_or_else(|| {
            TargetError::Invalid(format!(
                "the option secret must be whsec_ and at least {SECRET_BYTES_MIN} bytes in base64; \
                 create one with: echo whsec_$(openssl rand -base64 32)"
            ))
        })?;

        let timeout = options.duration("timeout")?.unwrap_or(DEFAULT_TIMEOUT);
        let authorization = options.get("authorization").map(str::to_owned);
        Ok(Self { client: options.http_client()?, url, keys, authorization, timeout })
    }

    /// Like [`Self::send`], with a few more attempts after a temporary failure.
    pub async fn deliver(&self, message: &Message) -> Result<Option<String>, TargetError> {
        for pause in PAUSES_MS.map(Duration::from_millis) {
            let response = self.post(message).await;
            let requested = response.as_ref().ok().and_then(retry_after).unwrap_or_default();

            match outcome(response).await {
                Err(TargetError::Unavailable(_)) => tokio::time::sleep(requested.clamp(pause, RETRY_AFTER_MAX)).await,
                other => return other,
            }
        }
        self.send(message).await
    }

    /// Returns the reason if the receiver refuses this message.
    pub async fn send(&self, message: &Message) -> Result<Option<String>, TargetError> {
        outcome(self.post(message).await).await
    }

    async fn post(&self, Message { id, body }: &Message) -> reqwest::Result<Response> {
        let timestamp = UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_secs());
        let signed = [format!("{id}.{timestamp}.").as_bytes(), &body[..]].concat();
        let signatures = Vec::from_iter(
            self.keys.iter().map(|key| format!("v1,{}", BASE64_STANDARD.encode(hmac::sign(key, &signed)))),
        );

        let mut request = (self.client.post(self.url.clone()).timeout(self.timeout))
            .header(CONTENT_TYPE, "application/json")
            .header("webhook-id", id)
            .header("webhook-timestamp", timestamp)
            .header("webhook-signature", signatures.join(" "));
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        request.body(body.clone()).send().await
    }
}

/// The option `path`, which continues the path of the URL.
pub(super) fn path_in(options: &TargetOptions) -> Result<Option<&str>, TargetError> {
    options.get("path").map(|path| crate::target_names::check_path("path", path).map(|()| path)).transpose()
}

fn key_of(secret: &str) -> Option<hmac::Key> {
    let encoded = secret.strip_prefix("whsec_").unwrap_or(secret).trim_end_matches('=');
    let bytes = BASE64_STANDARD_NO_PAD.decode(encoded).ok().filter(|bytes| bytes.len() >= SECRET_BYTES_MIN)?;
    Some(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}

fn retry_after(response: &Response) -> Option<Duration> {
    response.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok().map(Duration::from_secs)
}

async fn outcome(response: reqwest::Result<Response>) -> Result<Option<String>, TargetError> {
    // The connection is used again only if the body was read.
    let (mut response, mut body) = (response?, Vec::new());
    while body.len() < REASON_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        body.extend(chunk.iter().filter(|byte| !byte.is_ascii_control()).take(REASON_BYTES_MAX - body.len()));
    }

    let answered = format!("the receiver answered {}", response.status());
    match response.status().as_u16() {
        200..300 => Ok(None),
        400 | 413 | 422 => Ok(Some(format!("{answered}: {}", String::from_utf8_lossy(&body)))),
        408 | 409 | 425 | 429 | 500.. => Err(TargetError::Unavailable(answered)),
        401 | 403 => Err(TargetError::Invalid(format!("{answered}; check the options secret and authorization"))),
        _ => Err(TargetError::Invalid(format!("{answered}; check the option url"))),
    }
}
