//! Tokens for the IAM authentication of Amazon RDS, which a client sends instead of a password (docs/reference/connections.md).
//!
//! A token is a request that is signed with AWS Signature Version 4. The credentials are found as for a bucket. The
//! signer of `object_store` cannot be used, because it signs such requests only for S3.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use aws_lc_rs::{digest, hmac};
use chrono::{DateTime, Utc};
use object_store::aws::AwsCredential;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::aws_signer::server_credentials;
use crate::client::describe;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// The longest time that RDS accepts. It limits only the sign-in, so an open connection needs no new token.
const VALID_SECONDS: u32 = 900;
/// All characters except the unreserved ones of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const AWS_OPTIONS: [&str; 4] = ["region", "access_key_id", "secret_access_key", "session_token"];

/// The options of a source or sink with `auth = 'aws_iam'`.
#[derive(Debug)]
pub struct RdsSignIn {
    region: Option<String>,
    /// `None` means the role of this server.
    key: Option<Arc<AwsCredential>>,
}

/// Why a token cannot be made. No message contains credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RdsError {
    #[error("{0}")]
    Invalid(&'static str),
    #[error("cannot get the AWS credentials of this server: {0}")]
    Credentials(String),
}

impl RdsSignIn {
    /// Reads resolved options. Returns `None` if they do not ask for IAM.
    pub fn of_options(options: &BTreeMap<String, String>, may_use_aws_role: bool) -> Result<Option<Self>, RdsError> {
        let text = |name: &str| options.get(name).filter(|value| !value.is_empty()).cloned();
        let invalid = |message| Err(RdsError::Invalid(message));
        match text("auth").as_deref() {
            Some("aws_iam") => {}
            None if AWS_OPTIONS.iter().any(|name| text(name).is_some()) => {
                return invalid("a region or an access key is used only with auth = 'aws_iam'; add that option");
            }
            None | Some("password") => return Ok(None),
            Some(_) => return invalid("the option auth must be password or aws_iam"),
        }

        let key = match (text("access_key_id"), text("secret_access_key")) {
            (Some(key_id), Some(secret_key)) => {
                Some(Arc::new(AwsCredential { key_id, secret_key, token: text("session_token") }))
            }
            (None, None) if may_use_aws_role => None,
            _ => {
                return invalid(
                    "auth = 'aws_iam' needs the options access_key_id and secret_access_key; add both, or omit both \
                     and set sinks.use_aws_role in the configuration",
                );
            }
        };
        Ok(Some(Self { region: text("region"), key }))
    }

    /// A token for one new connection. The caller must send it only to `host`, over TLS with verification.
    pub async fn token(&self, host: &str, port: u16, user: &str) -> Result<String, RdsError> {
        let lower_case = host.to_ascii_lowercase();
        let own_region = region_of(&lower_case);
        let region = self.region.as_deref().or(own_region);
        let region = region.ok_or(RdsError::Invalid("the host is not an endpoint of RDS, so add the option region"))?;

        let key = match &self.key {
            Some(key) => Arc::clone(key),
            None if own_region.is_some() => credentials_of_server(region).await?,
            // A token contains the session token of the role, which a host that a user has chosen must not receive.
            None => {
                return Err(RdsError::Invalid(
                    "the AWS role of this server is used only for endpoints of RDS; write the name of the endpoint \
                     as the host, or add the options access_key_id and secret_access_key",
                ));
            }
        };
        Ok(sign(&key, region, &format!("{host}:{port}"), user, SystemTime::now().into()))
    }
}

/// Reads `NAME.REGION.rds.amazonaws.com`, or China's `NAME.rds.REGION.amazonaws.com.cn`.
fn region_of(host: &str) -> Option<&str> {
    if let Some(start) = host.strip_suffix(".rds.amazonaws.com").or(host.strip_suffix(".rds.amazonaws.com.cn")) {
        return Some(start.rsplit_once('.')?.1);
    }
    let (_, region) = host.strip_suffix(".amazonaws.com.cn")?.rsplit_once(".rds.")?;
    Some(region).filter(|region| region.starts_with("cn-") && !region.contains('.'))
}

async fn credentials_of_server(region: &str) -> Result<Arc<AwsCredential>, RdsError> {
    let failed = |error: object_store::Error| RdsError::Credentials(describe(&error));
    let provider = server_credentials(region).map_err(failed)?;
    provider.get_credential().await.map_err(failed)
}

fn sign(key: &AwsCredential, region: &str, address: &str, user: &str, now: DateTime<Utc>) -> String {
    let escaped = |text: &str| utf8_percent_encode(text, ESCAPED).to_string();
    let sha256 = |text: &str| hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref());
    let day = now.format("%Y%m%d").to_string();
    let time = now.format("%Y%m%dT%H%M%SZ").to_string();
    let scope = [day.as_str(), region, "rds-db", "aws4_request"];

    let query = format!(
        "Action=connect&DBUser={}&X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={}&X-Amz-Date={time}&X-Amz-Expires={VALID_SECONDS}",
        escaped(user),
        escaped(&format!("{}/{}", key.key_id, scope.join("/")))
    );
    let session = key.token.as_ref().map(|token| format!("&X-Amz-Security-Token={}", escaped(token)));
    let session = session.unwrap_or_default();

    // The parameters are sorted, and the host has the form that it would have in a request over HTTPS.
    let host = address.strip_suffix(":443").unwrap_or(address).to_ascii_lowercase();
    let request = format!("GET\n/\n{query}{session}&X-Amz-SignedHeaders=host\nhost:{host}\n\nhost\n{}", sha256(""));
    let signed = format!("{ALGORITHM}\n{time}\n{}\n{}", scope.join("/"), sha256(&request));

    let mut signature = format!("AWS4{}", key.secret_key).into_bytes();
    for part in scope.into_iter().chain([signed.as_str()]) {
        signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &signature), part.as_bytes()).as_ref().to_vec();
    }
    format!("{address}/?{query}&X-Amz-SignedHeaders=host{session}&X-Amz-Signature={}", hex(&signature))
}

fn hex(bytes: &[u8]) -> String {
    Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).concat()
}

#[cfg(test)]
mod tests;
