//! The S3 options and URLs of a sink, and what the errors of its requests mean for it.

use std::collections::BTreeMap;
use std::time::Duration;

use daybook_bucket::{BucketOptions, Endpoint, ObjectPath, S3, S3Error, S3Identity, SigningText};
use daybook_sink_target::{TargetError, TargetOptions, TargetSpec};

use super::blocking::Requests;
use super::{Result, scratch_failed, unreadable};

/// A failure restarts a load that can be long, so a request is also repeated after a timeout.
const RETRY_TIME_MAX: Duration = Duration::from_secs(180);

pub(crate) struct SinkBucket {
    pub(super) s3: S3,
    name: String,
    requests: Requests,
}

impl SinkBucket {
    pub(super) fn connect(url: &str, spec: &TargetSpec, options: &TargetOptions, requests: &Requests) -> Result<Self> {
        let (name, _) = split(url).ok_or_else(|| {
            TargetError::Invalid(format!("the location {url} is not supported; use s3://BUCKET/PATH or a local path"))
        })?;

        let s3 = client(name, options, spec.may_use_aws_role)?;
        Ok(Self { s3, name: name.to_owned(), requests: requests.clone() })
    }

    pub(super) fn url(&self) -> String {
        format!("s3://{}", self.name)
    }

    pub(super) fn path(&self, url: &str) -> Result<ObjectPath> {
        let key = split(url).filter(|(bucket, _)| *bucket == self.name).map(|(_, key)| key);
        key.and_then(|key| ObjectPath::parse(key).ok())
            .ok_or_else(|| TargetError::Invalid(format!("{url} is not a valid path in the bucket {}", self.name)))
    }

    /// Blocks until a request for `url` is complete.
    pub(super) fn wait<T>(
        &self,
        url: &str,
        request: impl Future<Output = std::result::Result<T, S3Error>>,
    ) -> Result<T> {
        self.requests.wait(request)?.map_err(|error| match error {
            S3Error::Contents(cause) => scratch_failed(cause),
            S3Error::TooLarge(_) => unreadable(url, error),
            S3Error::Denied(cause) => TargetError::Invalid(format!(
                "a request for {url} failed: {cause}; check the access key and its rights"
            )),
            S3Error::Missing(cause) | S3Error::Failed(cause) => {
                TargetError::Unavailable(format!("a request for {url} failed: {cause}"))
            }
        })
    }
}

/// The client for the statements that read and write files. `options` are those of a connection, with their secrets.
pub fn connect_bucket(
    name: &str,
    options: &BTreeMap<String, String>,
    may_use_aws_role: bool,
) -> std::result::Result<S3, String> {
    if !is_host_name(name) {
        return Err(format!("\"{name}\" is not a valid name for a bucket"));
    }
    client(name, &TargetOptions(options.clone()), may_use_aws_role).map_err(|error| error.to_string())
}

/// The value of a required option that is an HTTP or HTTPS URL.
pub(crate) fn http_url(options: &TargetOptions, name: &str) -> Result<reqwest::Url> {
    let url = reqwest::Url::parse(options.required(name)?).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.filter(|url| url.domain().is_none_or(is_host_name));
    url.ok_or_else(|| TargetError::Invalid(format!("the option {name} must be a URL such as https://HOST:PORT")))
}

fn client(name: &str, options: &TargetOptions, may_use_aws_role: bool) -> Result<S3> {
    let (identity, mut bucket) = credentials(options, may_use_aws_role)?;
    bucket.region = checked(options, "region", is_host_name)?;
    if options.get("endpoint").is_some() {
        bucket.endpoint = Some(Endpoint(http_url(options, "endpoint")?.as_str().trim_end_matches('/').to_owned()));
    }
    S3::connect(name, &bucket, identity, RETRY_TIME_MAX).map_err(TargetError::Invalid)
}

fn credentials(options: &TargetOptions, may_use_aws_role: bool) -> Result<(S3Identity, BucketOptions)> {
    let fits_header = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
    let Some(key_id) = checked(options, "access_key_id", fits_header)? else {
        // An endpoint that the user has chosen would receive the server's session token.
        if may_use_aws_role && options.get("endpoint").is_none() {
            return Ok((S3Identity::Server, BucketOptions::default()));
        }
        return Err(TargetError::invalid(
            "S3 needs the options access_key_id and secret_access_key; add them, or set sinks.use_aws_role in the \
             configuration and omit endpoint",
        ));
    };

    let key = BucketOptions {
        access_key_id: Some(key_id),
        secret_access_key: Some(SigningText(options.required("secret_access_key")?.to_owned())),
        ..BucketOptions::default()
    };
    let session_token = checked(options, "session_token", fits_header)?;
    Ok((S3Identity::User { http: options.http_client()?, session_token }, key))
}

/// The client panics on a value that cannot be part of a request.
fn checked(options: &TargetOptions, name: &str, is_valid: fn(&str) -> bool) -> Result<Option<SigningText>> {
    match options.get(name) {
        Some(value) if !is_valid(value) => {
            Err(TargetError::Invalid(format!("the option {name} has an invalid character")))
        }
        value => Ok(value.map(|value| SigningText(value.to_owned()))),
    }
}

fn is_host_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

/// The bucket and the key.
fn split(url: &str) -> Option<(&str, &str)> {
    let rest = url.strip_prefix("s3://").or(url.strip_prefix("s3a://"))?;
    Some(rest.split_once('/').unwrap_or((rest, ""))).filter(|(bucket, _)| is_host_name(bucket))
}
