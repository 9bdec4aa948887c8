//! Checks the token and the signature of a request. Both are compared in constant time.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::options::ConnectorOptions;

use super::{Received, Refusal};
use crate::standard;

/// How far the time of a signature can be from the server's. It is the default of Stripe and of Standard Webhooks.
const TOLERANCE_SECONDS: u64 = 300;
const TOKEN_BYTES_MIN: usize = 16;

/// A format of signatures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signer {
    Stripe,
    GitHub,
    Standard,
}

/// There are several tokens or keys while one is being replaced.
pub struct Credentials {
    tokens: Vec<String>,
    signature: Option<(Signer, Vec<hmac::Key>)>,
}

impl Credentials {
    pub(super) fn of(options: &ConnectorOptions) -> Result<Self, CaptureError> {
        let words = |option| Vec::from_iter(options.text(option).unwrap_or_default().split_whitespace());
        let tokens = words("token");
        if options.contains("token") && tokens.iter().map(|token| token.len()).min() < Some(TOKEN_BYTES_MIN) {
            return Err(CaptureError::new(format!("the option token must have at least {TOKEN_BYTES_MIN} characters"))
                .remedy("Create one with: openssl rand -hex 16"));
        }

        let signer = match options.text("signature").map(str::to_ascii_lowercase).as_deref() {
            Some("stripe") => Signer::Stripe,
            Some("github") => Signer::GitHub,
            Some("standard") => Signer::Standard,
            Some(_) => {
                return Err(CaptureError::new("the option signature must be 'stripe', 'github' or 'standard'")
                    .remedy("For another sender, write its rule in the option check."));
            }
            None if options.text("check").is_none() && (tokens.is_empty() || options.contains("secret")) => {
                return Err(CaptureError::new("a webhook source needs the option signature, check or token")
                    .remedy("Without one, anyone could write to its topic. A secret needs signature or check."));
            }
            None => return Ok(Self { tokens: tokens.into_iter().map(str::to_owned).collect(), signature: None }),
        };

        let secrets = words("secret");
        let key_of = |secret: &str| hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        let keys = match signer {
            _ if secrets.is_empty() => {
                return Err(CaptureError::new("the option signature needs the option secret")
                    .remedy("Add the sender's signing secret as secret or secret_file."));
            }
            Signer::Standard => standard::keys_of(&secrets.join(" "))
                .map_err(|problem| CaptureError::new(format!("the option {problem}")))?,
            Signer::Stripe => secrets.into_iter().map(key_of).collect(),
            // Its secret can have spaces.
            Signer::GitHub => options.text("secret").into_iter().map(key_of).collect(),
        };
        Ok(Self { tokens: tokens.into_iter().map(str::to_owned).collect(), signature: Some((signer, keys)) })
    }

    pub(super) fn signer(&self) -> Option<Signer> {
        self.signature.as_ref().map(|(signer, _)| *signer)
    }

    /// Needs no body, so it can come before that is read.
    pub fn check_token(&self, given: Option<&str>) -> Result<(), Refusal> {
        if self.tokens.is_empty() || given.is_some_and(|given| self.tokens.iter().any(|token| is_same(token, given))) {
            return Ok(());
        }
        let problem = "the token is missing or wrong; send it as Authorization: Bearer, or as the parameter token";
        Err(Refusal::NotAuthentic(problem.to_owned()))
    }

    pub fn check_signature(&self, request: &Received) -> Result<(), Refusal> {
        let Some((signer, keys)) = &self.signature else { return Ok(()) };
        let missing = |name: &str| Refusal::NotAuthentic(format!("the request lacks the header {name}"));
        let header = |name: &str| request.header(name).ok_or_else(|| missing(name));
        let body = &request.body[..];

        let (time, given, expected): (Option<&str>, Vec<&str>, Vec<String>) = match signer {
            Signer::Stripe => {
                let parts = header("stripe-signature")?.split(',').map(str::trim);
                let time = parts.clone().find_map(|part| part.strip_prefix("t=")).unwrap_or_default();
                let expected = keys.iter().map(|key| format!("v1={}", hex_tag(key, &[time.as_bytes(), b".", body])));
                (Some(time), parts.collect(), expected.collect())
            }
            Signer::GitHub => {
                let expected = keys.iter().map(|key| format!("sha256={}", hex_tag(key, &[body])));
                (None, vec![header("x-hub-signature-256")?], expected.collect())
            }
            Signer::Standard => {
                let field = |name| standard_header(request, name).ok_or_else(|| missing(&format!("webhook-{name}")));
                let id = field("id")?;
                let time = field("timestamp")?;
                let expected = keys.iter().map(|key| standard::signature(key, id, time, body));
                (Some(time), field("signature")?.split(' ').collect(), expected.collect())
            }
        };

        if !expected.iter().any(|expected| given.iter().any(|given| is_same(expected, given))) {
            let problem = "the signature does not match; check the secret, and that no proxy changes the body";
            return Err(Refusal::NotAuthentic(problem.to_owned()));
        }
        let is_near = |seconds: i64| seconds.abs_diff(request.time_ms / 1000) <= TOLERANCE_SECONDS;
        if time.is_some_and(|time| !time.parse().is_ok_and(is_near)) {
            return Err(Refusal::NotAuthentic(format!(
                "the time of the signature is more than {TOLERANCE_SECONDS} seconds from that of the server; sign it again"
            )));
        }
        Ok(())
    }
}

/// Senders that use Svix have the same headers with another prefix.
pub(super) fn standard_header<'r>(request: &'r Received, name: &str) -> Option<&'r str> {
    ["webhook", "svix"].iter().find_map(|prefix| request.header(&format!("{prefix}-{name}")))
}

fn hex_tag(key: &hmac::Key, parts: &[&[u8]]) -> String {
    let mut signed = hmac::Context::with_key(key);
    parts.iter().for_each(|part| signed.update(part));
    format!("{:x}", bytes::Bytes::copy_from_slice(signed.sign().as_ref()))
}

fn is_same(one: &str, other: &str) -> bool {
    verify_slices_are_equal(one.as_bytes(), other.as_bytes()).is_ok()
}
