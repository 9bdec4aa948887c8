//! The symmetric signature of Standard Webhooks 1.0: an HMAC of the id, the time and the body of a request.

use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};

/// The minimum of the specification.
const SECRET_BYTES_MIN: usize = 24;

/// The keys in `secrets`, of which there are several while one is being replaced. The error says what a secret must be.
pub(crate) fn keys_of(secrets: &str) -> Result<Vec<hmac::Key>, String> {
    let keys: Option<Vec<_>> = secrets.split_whitespace().map(key_of).collect();
    keys.filter(|keys| !keys.is_empty()).ok_or_else(|| {
        format!(
            "secret must be whsec_ and at least {SECRET_BYTES_MIN} bytes in base64; \
             create one with: echo whsec_$(openssl rand -base64 32)"
        )
    })
}

/// One of the values in the header `webhook-signature`.
pub(crate) fn signature(key: &hmac::Key, id: &str, timestamp: &str, body: &[u8]) -> String {
    let mut signed = hmac::Context::with_key(key);
    signed.update(format!("{id}.{timestamp}.").as_bytes());
    signed.update(body);
    format!("v1,{}", BASE64_STANDARD.encode(signed.sign()))
}

fn key_of(secret: &str) -> Option<hmac::Key> {
    let encoded = secret.strip_prefix("whsec_").unwrap_or(secret).trim_end_matches('=');
    let bytes = BASE64_STANDARD_NO_PAD.decode(encoded).ok().filter(|bytes| bytes.len() >= SECRET_BYTES_MIN)?;
    Some(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}
