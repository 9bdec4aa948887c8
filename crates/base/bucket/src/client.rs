//! `ObjectClient`, which writes, reads, lists and deletes the objects of one bucket in S3, Google Cloud Storage or
//! Azure.
//!
//! Backups to object storage, the sinks for files and Iceberg, and SQL's file functions all use it. It wraps the
//! library `object_store`, hides the differences between the providers, and keeps credentials out of error messages.

use std::error::Error;
use std::io::{self, Read};
use std::iter;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future, stream};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, PutMode};

use crate::Provider;
use crate::sas_deletes::SasDeletes;

/// The memory of one upload or download. S3 needs at least 5 MiB in a part.
pub const PART_BYTES: u64 = 8 << 20;

/// An asynchronous client for the objects of one bucket. Clones share the connections. It does not implement `Debug`,
/// because it holds the credentials.
#[derive(Clone)]
pub struct ObjectClient {
    pub store: Arc<dyn ObjectStore>,
    pub(crate) provider: Provider,
    /// Set for Azure with a shared access signature, which may not permit the library's batch request. It deletes each
    /// object with a separate request.
    pub(crate) sas_deletes: Option<Arc<SasDeletes>>,
}

/// Why a request has failed. No message contains credentials.
#[derive(Debug, thiserror::Error)]
pub enum ObjectError {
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

impl ObjectClient {
    pub async fn put(&self, path: &Path, contents: Bytes) -> Result<(), ObjectError> {
        self.store.put(path, contents.into()).await?;
        Ok(())
    }

    /// Like [`Self::put`], for contents of any size. Returns the size. Reading `contents` blocks the thread.
    pub async fn put_in_parts(&self, path: &Path, mut contents: impl Read) -> Result<u64, ObjectError> {
        let mut next_part = || {
            let mut part = Vec::new();
            contents.by_ref().take(PART_BYTES).read_to_end(&mut part).map(|_| part)
        };
        let mut part = next_part()?;
        let mut bytes = part.len() as u64;
        if bytes < PART_BYTES {
            return self.put(path, part.into()).await.map(|()| bytes);
        }

        let mut upload = self.store.put_multipart(path).await?;
        while !part.is_empty() {
            upload.put_part(part.into()).await?;
            part = next_part()?;
            bytes += part.len() as u64;
        }
        upload.complete().await?;
        Ok(bytes)
    }

    /// Writes a new object. Returns false, and writes nothing, if the object exists.
    pub async fn create(&self, path: &Path, contents: Bytes) -> Result<bool, ObjectError> {
        match self.store.put_opts(path, contents.into(), PutMode::Create.into()).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Downloads an object, or a byte range of it. Fails with `TooLarge`, before the download, above `bytes_max` bytes.
    pub async fn get(&self, path: &Path, range: Option<Range<u64>>, bytes_max: u64) -> Result<Bytes, ObjectError> {
        let object = self.store.get_opts(path, GetOptions::new().with_range(range)).await?;
        if object.range.end.saturating_sub(object.range.start) > bytes_max {
            return Err(ObjectError::TooLarge(bytes_max));
        }
        Ok(object.bytes().await?)
    }

    /// The sorted names of the objects in `directory`, without the directory. `after` omits the objects up to that path.
    pub async fn list(&self, directory: &Path, after: Option<&Path>) -> Result<Vec<String>, ObjectError> {
        let objects = match after {
            Some(after) => self.store.list_with_offset(Some(directory), after),
            None => self.store.list(Some(directory)),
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
    pub async fn directories(&self, directory: &Path) -> Result<Vec<String>, ObjectError> {
        let found = self.store.list_with_delimiter(Some(directory)).await?;
        Ok(found.common_prefixes.iter().map(|path| path.filename().unwrap_or_default().to_owned()).collect())
    }

    /// Moves the object `from` to the path `to`. Does nothing if `from` does not exist.
    pub async fn rename(&self, from: &Path, to: &Path) -> Result<(), ObjectError> {
        // Servers differ in how they report a missing source of a copy.
        let bytes = match self.store.head(from).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(()),
            object => object?.size,
        };

        match self.provider {
            // Azure can answer before its copy is complete, and the library does not report that. Deleting the source
            // would then lose the contents.
            Provider::Azure => self.download_and_upload(from, to, bytes).await?,
            Provider::S3 | Provider::Google => self.store.copy(from, to).await?,
        }
        self.delete(vec![from.clone()]).await
    }

    /// Deletes the objects at `paths`. Objects that do not exist are ignored.
    pub async fn delete(&self, paths: Vec<Path>) -> Result<(), ObjectError> {
        if let Some(deletes) = &self.sas_deletes {
            return deletes.delete(paths).await;
        }

        let mut results = self.store.delete_stream(stream::iter(paths).map(Ok).boxed());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) => {}
                // S3 does not report a missing object, so there this error concerns the bucket.
                Err(object_store::Error::NotFound { .. }) if self.provider != Provider::S3 => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    async fn download_and_upload(&self, from: &Path, to: &Path, bytes: u64) -> Result<(), ObjectError> {
        if bytes <= PART_BYTES {
            let contents = self.get(from, None, PART_BYTES).await?;
            return self.put(to, contents).await;
        }

        let mut upload = self.store.put_multipart(to).await?;
        for start in (0..bytes).step_by(PART_BYTES as usize) {
            let end = bytes.min(start.saturating_add(PART_BYTES));
            let part = self.get(from, Some(start..end), PART_BYTES).await?;
            upload.put_part(part.into()).await?;
        }
        upload.complete().await?;
        Ok(())
    }
}

impl From<object_store::Error> for ObjectError {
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

/// After its message, an S3 error can repeat the signed request with the session token, so that part is omitted.
/// Azure adds lines that differ for each request.
pub(crate) fn describe(error: &(dyn Error + 'static)) -> String {
    let text = iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error).to_string();
    let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once(['<', '\n'])?.0.to_owned());
    element("Code").map(|code| format!("{code}: {}", element("Message").unwrap_or_default())).unwrap_or(text)
}
