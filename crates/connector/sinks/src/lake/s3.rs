//! The requests of [`super::storage::Storage`] for one S3 bucket.

use std::io::Read;
use std::ops::Range;

use bytes::Bytes;
use daybook_sink_target::{TargetError, TargetOptions, TargetSpec};
use futures::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::{HttpClient, HttpConnector};
use object_store::path::Path;
use object_store::{ClientOptions, Error, GetOptions, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};

use super::blocking::Requests;
use super::storage::METADATA_BYTES_MAX;
use super::{Result, scratch_failed, unreadable};

/// The memory of one upload or download. S3 needs at least 5 MiB in a part.
pub(crate) const PART_BYTES: u64 = 8 << 20;
/// S3 fails a small share of all requests, which should not restart a long load.
const RETRIES_MAX: usize = 3;

pub(crate) struct S3 {
    store: AmazonS3,
    bucket: String,
    requests: Requests,
}

/// Applies the TLS options of the sink.
#[derive(Debug)]
struct Connector(reqwest::Client);

impl S3 {
    pub(super) fn connect(url: &str, spec: &TargetSpec, options: &TargetOptions, requests: &Requests) -> Result<Self> {
        let (bucket, _) = split(url).ok_or_else(|| {
            TargetError::Invalid(format!("the location {url} is not supported; use s3://BUCKET/PATH or a local path"))
        })?;
        let mut builder = credentials(spec, options)?
            .with_bucket_name(bucket)
            .with_retry(RetryConfig { max_retries: RETRIES_MAX, ..RetryConfig::default() });

        if let Some(region) = checked(options, "region", is_host_name)? {
            builder = builder.with_region(region);
        }
        if options.get("endpoint").is_some() {
            builder = builder.with_endpoint(http_url(options, "endpoint")?.as_str().trim_end_matches('/'));
        }

        let store = builder.build().map_err(TargetError::invalid)?;
        Ok(Self { store, bucket: bucket.to_owned(), requests: requests.clone() })
    }

    pub(super) fn put(&self, url: &str, mut contents: impl Read) -> Result<u64> {
        let mut next_part = || {
            let mut part = Vec::new();
            contents.by_ref().take(PART_BYTES).read_to_end(&mut part).map(|_| part).map_err(scratch_failed)
        };
        let (path, mut part) = (self.path(url)?, next_part()?);
        let mut bytes = part.len() as u64;
        if bytes < PART_BYTES {
            return self.send(url, self.store.put(&path, part.into())).map(|_| bytes);
        }

        let mut upload = self.send(url, self.store.put_multipart(&path))?;
        while !part.is_empty() {
            self.send(url, upload.put_part(part.into()))?;
            part = next_part()?;
            bytes += part.len() as u64;
        }
        self.send(url, upload.complete()).map(|_| bytes)
    }

    pub(super) fn create(&self, url: &str, contents: Vec<u8>) -> Result<bool> {
        match self.requests.wait(self.store.put_opts(&self.path(url)?, contents.into(), PutMode::Create.into()))? {
            Ok(_) => Ok(true),
            Err(Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(failed(url, &error)),
        }
    }

    pub(super) fn get(&self, url: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let object = self.send(url, self.store.get_opts(&self.path(url)?, GetOptions::new().with_range(range)))?;
        if object.range.end.saturating_sub(object.range.start) > METADATA_BYTES_MAX {
            return Err(unreadable(url, format!("it has more than {METADATA_BYTES_MAX} bytes")));
        }
        self.send(url, object.bytes())
    }

    pub(super) fn list(&self, url: &str, after: &str) -> Result<Vec<String>> {
        let directory = self.path(url)?;
        let objects = match after {
            "" => self.store.list(Some(&directory)),
            _ => self.store.list_with_offset(Some(&directory), &self.path(&format!("{url}/{after}"))?),
        };
        let paths: Vec<Path> = self.send(url, objects.map_ok(|object| object.location).try_collect())?;

        let prefix = format!("{directory}/");
        Ok(paths.iter().filter_map(|path| path.as_ref().strip_prefix(&prefix)).map(str::to_owned).collect())
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> Result<()> {
        // Servers differ in how they report a missing source of a copy.
        let source = self.path(from)?;
        match self.requests.wait(self.store.head(&source))? {
            Ok(_) => self.send(to, self.store.rename(&source, &self.path(to)?)),
            Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(failed(from, &error)),
        }
    }

    pub(super) fn delete(&self, urls: impl IntoIterator<Item = String>) -> Result<()> {
        let paths: Vec<_> = urls.into_iter().map(|url| self.path(&url)).collect::<Result<_>>()?;
        let deleted = self.store.delete_stream(stream::iter(paths).map(Ok).boxed());
        self.send(&format!("s3://{}", self.bucket), deleted.map_ok(drop).try_collect())
    }

    fn path(&self, url: &str) -> Result<Path> {
        let path = split(url).filter(|(bucket, _)| *bucket == self.bucket).and_then(|(_, key)| Path::parse(key).ok());
        path.ok_or_else(|| TargetError::Invalid(format!("{url} is not a valid path in the bucket {}", self.bucket)))
    }

    fn send<T>(&self, url: &str, request: impl Future<Output = object_store::Result<T>>) -> Result<T> {
        self.requests.wait(request)?.map_err(|error| failed(url, &error))
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

/// The value of a required option that is an HTTP or HTTPS URL.
pub(crate) fn http_url(options: &TargetOptions, name: &str) -> Result<reqwest::Url> {
    let url = reqwest::Url::parse(options.required(name)?).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.filter(|url| url.domain().is_none_or(is_host_name));
    url.ok_or_else(|| TargetError::Invalid(format!("the option {name} must be a URL such as https://HOST:PORT")))
}

fn credentials(spec: &TargetSpec, options: &TargetOptions) -> Result<AmazonS3Builder> {
    let fits_header = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
    let Some(key_id) = checked(options, "access_key_id", fits_header)? else {
        // An endpoint that the user has chosen would receive the server's session token.
        if spec.may_use_aws_role && options.get("endpoint").is_none() {
            return Ok(AmazonS3Builder::from_env());
        }
        return Err(TargetError::invalid(
            "S3 needs the options access_key_id and secret_access_key; add them, or set sinks.use_aws_role in the \
             configuration and omit endpoint",
        ));
    };

    let builder = AmazonS3Builder::new()
        .with_http_connector(Connector(options.http_client()?))
        .with_access_key_id(key_id)
        .with_secret_access_key(options.required("secret_access_key")?);
    Ok(checked(options, "session_token", fits_header)?.into_iter().fold(builder, AmazonS3Builder::with_token))
}

/// The client panics on a value that cannot be part of a request.
fn checked<'a>(options: &'a TargetOptions, name: &str, is_valid: fn(&str) -> bool) -> Result<Option<&'a str>> {
    match options.get(name) {
        Some(value) if !is_valid(value) => {
            Err(TargetError::Invalid(format!("the option {name} has an invalid character")))
        }
        value => Ok(value),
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

fn failed(url: &str, error: &Error) -> TargetError {
    let text = format!("a request for {url} failed: {}", daybook_bucket::describe(error));
    match error {
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
            TargetError::Invalid(format!("{text}; check the access key and its rights"))
        }
        _ => TargetError::Unavailable(text),
    }
}
