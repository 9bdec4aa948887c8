//! The requests to one S3 bucket, for the tier, for sinks, and for statements that use files.

use std::error::Error;
use std::io::{self, Read};
use std::iter;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future, stream};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{HttpClient, HttpConnector};
use object_store::path::Path;
use object_store::{ClientOptions, GetOptions, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};

use crate::{BucketOptions, Encryption, SigningText};

/// The memory of one upload or download. S3 needs at least 5 MiB in a part.
pub const PART_BYTES: u64 = 8 << 20;
/// S3 fails a small share of all requests, which should not make the caller repeat its whole work.
const RETRIES_MAX: usize = 3;

/// Clones share the connections. It does not implement `Debug`, because it holds the credentials.
#[derive(Clone)]
pub struct S3(pub Arc<dyn ObjectStore>);

/// On whose behalf the requests are sent.
pub enum S3Identity {
    /// The `AWS_…` environment variables and the role of the machine complete the options.
    Server,
    /// Only the options are used, so that an endpoint that a user has chosen receives no credentials of the server.
    User { http: reqwest::Client, session_token: Option<SigningText> },
}

/// Why a request has failed. No message contains credentials.
#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    #[error("{0}")]
    Missing(String),
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Failed(String),
    #[error("it has more than {0} bytes")]
    TooLarge(u64),
    /// The contents of an upload could not be read.
    #[error(transparent)]
    Contents(#[from] io::Error),
}

#[derive(Debug)]
struct Connector(reqwest::Client);

impl S3 {
    /// Sends no request. A request that fails after `retry_time_max` is not repeated.
    pub fn connect(
        bucket: &str,
        options: &BucketOptions,
        identity: S3Identity,
        retry_time_max: Duration,
    ) -> Result<Self, String> {
        let builder = match identity {
            S3Identity::Server => from_environment(options),
            S3Identity::User { http, session_token } => {
                let builder = AmazonS3Builder::new().with_http_connector(Connector(http));
                session_token.into_iter().fold(builder, |builder, token| builder.with_token(token.0))
            }
        };

        let retry = RetryConfig { max_retries: RETRIES_MAX, retry_timeout: retry_time_max, ..RetryConfig::default() };
        let mut builder = builder.with_bucket_name(bucket).with_retry(retry);
        if let Some(endpoint) = &options.endpoint {
            builder = builder.with_endpoint(&endpoint.0).with_allow_http(endpoint.0.starts_with("http://"));
        }
        if let Some(region) = &options.region {
            builder = builder.with_region(&region.0);
        }
        if let Some(id) = &options.access_key_id {
            builder = builder.with_access_key_id(&id.0);
        }
        if let Some(key) = &options.secret_access_key {
            builder = builder.with_secret_access_key(&key.0);
        }

        let store = with_encryption(builder, options)?.build().map_err(|error| error.to_string())?;
        Ok(Self(Arc::new(store)))
    }

    pub async fn put(&self, path: &Path, contents: Bytes) -> Result<(), S3Error> {
        self.0.put(path, contents.into()).await?;
        Ok(())
    }

    /// Like [`Self::put`], for contents of any size. Returns the size. Reading `contents` blocks the thread.
    pub async fn put_in_parts(&self, path: &Path, mut contents: impl Read) -> Result<u64, S3Error> {
        let mut next_part = || {
            let mut part = Vec::new();
            contents.by_ref().take(PART_BYTES).read_to_end(&mut part).map(|_| part)
        };
        let mut part = next_part()?;
        let mut bytes = part.len() as u64;
        if bytes < PART_BYTES {
            return self.put(path, part.into()).await.map(|()| bytes);
        }

        let mut upload = self.0.put_multipart(path).await?;
        while !part.is_empty() {
            upload.put_part(part.into()).await?;
            part = next_part()?;
            bytes += part.len() as u64;
        }
        upload.complete().await?;
        Ok(bytes)
    }

    /// Returns false, and writes nothing, if the object exists.
    pub async fn create(&self, path: &Path, contents: Bytes) -> Result<bool, S3Error> {
        match self.0.put_opts(path, contents.into(), PutMode::Create.into()).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// An object or a range above `bytes_max` is not downloaded.
    pub async fn get(&self, path: &Path, range: Option<Range<u64>>, bytes_max: u64) -> Result<Bytes, S3Error> {
        let object = self.0.get_opts(path, GetOptions::new().with_range(range)).await?;
        if object.range.end.saturating_sub(object.range.start) > bytes_max {
            return Err(S3Error::TooLarge(bytes_max));
        }
        Ok(object.bytes().await?)
    }

    /// The sorted names of the objects in `directory`, without the directory. `after` omits the objects up to that path.
    pub async fn list(&self, directory: &Path, after: Option<&Path>) -> Result<Vec<String>, S3Error> {
        let objects = match after {
            Some(after) => self.0.list_with_offset(Some(directory), after),
            None => self.0.list(Some(directory)),
        };

        // Some tools create an object that has the name of the directory.
        let prefix = format!("{directory}/").trim_start_matches('/').to_owned();
        let name = move |location: Path| location.as_ref().strip_prefix(&prefix).map(str::to_owned);
        let names = objects.try_filter_map(move |object| future::ok(name(object.location)));
        let mut names: Vec<String> = names.try_collect().await?;
        names.sort();
        Ok(names)
    }

    /// The names of the directories in `directory`.
    pub async fn directories(&self, directory: &Path) -> Result<Vec<String>, S3Error> {
        let found = self.0.list_with_delimiter(Some(directory)).await?;
        Ok(found.common_prefixes.iter().map(|path| path.filename().unwrap_or_default().to_owned()).collect())
    }

    /// Does nothing if `from` does not exist.
    pub async fn rename(&self, from: &Path, to: &Path) -> Result<(), S3Error> {
        // Servers differ in how they report a missing source of a copy.
        match self.0.head(from).await {
            Ok(_) => Ok(self.0.rename(from, to).await?),
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Objects that do not exist are ignored.
    pub async fn delete(&self, paths: Vec<Path>) -> Result<(), S3Error> {
        let deleted = self.0.delete_stream(stream::iter(paths).map(Ok).boxed());
        Ok(deleted.map_ok(drop).try_collect::<()>().await?)
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

impl From<object_store::Error> for S3Error {
    fn from(error: object_store::Error) -> Self {
        use object_store::Error::{NotFound, PermissionDenied, Unauthenticated};

        let cause = describe(&error);
        match error {
            NotFound { .. } => Self::Missing(cause),
            PermissionDenied { .. } | Unauthenticated { .. } => Self::Denied(cause),
            _ => Self::Failed(cause),
        }
    }
}

/// Omits the variables that would override the endpoint, or add the session of another key to the access key.
pub(crate) fn from_environment(options: &BucketOptions) -> AmazonS3Builder {
    let mut builder = AmazonS3Builder::new();
    for (name, value) in std::env::vars_os() {
        match name.to_str().filter(|name| name.starts_with("AWS_")).map(|name| name.to_ascii_lowercase().parse()) {
            Some(Ok(AmazonS3ConfigKey::S3Endpoint)) if options.endpoint.is_some() => {}
            Some(Ok(AmazonS3ConfigKey::Token)) if options.access_key_id.is_some() => {}
            Some(Ok(key)) => builder = builder.with_config(key, value.to_string_lossy()),
            _ => {}
        }
    }
    builder
}

fn with_encryption(mut builder: AmazonS3Builder, options: &BucketOptions) -> Result<AmazonS3Builder, String> {
    if options.kms_key_id.is_some() && !matches!(options.encryption, Some(Encryption::Kms | Encryption::KmsDualLayer)) {
        return Err("tier.kms_key_id needs tier.encryption = \"aws:kms\" or \"aws:kms:dsse\"".to_owned());
    }

    // The library does not export the type of these keys.
    let method = options.encryption.map(|encryption| ("server_side_encryption", encryption.name()));
    let key_id = options.kms_key_id.as_ref().map(|id| ("sse_kms_key_id", id.0.as_str()));
    for (key, value) in method.into_iter().chain(key_id) {
        builder = builder.with_config(key.parse::<AmazonS3ConfigKey>().map_err(|error| error.to_string())?, value);
    }
    Ok(builder)
}

/// After its message, an S3 error can repeat the signed request with the session token, so that part is omitted.
pub(crate) fn describe(error: &(dyn Error + 'static)) -> String {
    let text = iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error).to_string();
    let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.to_owned());
    element("Code").map(|code| format!("{code}: {}", element("Message").unwrap_or_default())).unwrap_or(text)
}
