//! Reads and writes the files in an object store such as S3, for `read_parquet`, `read_csv`, `read_json` and
//! `COPY … TO`. The address and the credentials come from a connection that an administrator has created. The *tier* is
//! the place to which Daybook uploads its own data, and can be in the same bucket.
//!
//! Invariants: no error contains a secret, and the objects of the server's own tier are neither read nor written.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use datafusion::object_store::path::Path;
use datafusion::object_store::{self, GetOptions, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt};
use daybook_bucket::{ObjectClient, ObjectError, PART_BYTES};
use daybook_connector_statements::sink::SinkOptions;
use daybook_query::SqlError;
use daybook_text::sqlstate;
use futures::TryStreamExt;
use tokio::runtime::Handle;

use super::failure::running;
use super::store::{
    DELTA_DIRECTORY, Found, ICEBERG_DIRECTORY, NewFile, OpenFile, Store, add_found, changed, refuse_files_of_table,
    table_of_metadata,
};
use super::wildcards::Pattern;

/// How often a waiting request checks for an interruption.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(super) struct Bucket {
    objects: Arc<dyn ObjectStore>,
    /// The options of the connection. They are needed to remove their secrets from error messages.
    options: Arc<SinkOptions>,
    /// If the tier uses this bucket, the beginning of its keys.
    own_prefix: Option<String>,
    runtime: Handle,
}

struct Object {
    bucket: Bucket,
    key: Path,
    version: Option<String>,
}

struct Upload {
    bucket: Bucket,
    key: Path,
    unsent: Vec<u8>,
    /// Set from the first part until the upload is complete.
    parts: Option<Box<dyn MultipartUpload>>,
}

impl Bucket {
    pub fn new(client: ObjectClient, options: SinkOptions, own_prefix: Option<String>) -> Self {
        Self { objects: client.store, options: Arc::new(options), own_prefix, runtime: Handle::current() }
    }

    /// The key of the object at `path`. Fails if it is in the tier.
    fn key(&self, path: &str) -> io::Result<Path> {
        if self.own_prefix.as_ref().is_some_and(|own| path.starts_with(own)) {
            let error = SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, "the server stores its own data there");
            return Err(io::Error::other(error.with_hint("use a path outside tier.url")));
        }
        Path::parse(path).map_err(io::Error::other)
    }

    /// Blocks until the request has ended. `running` fails if the statement is interrupted meanwhile.
    fn wait<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        let mut request = pin!(request);
        let interruptible = async {
            loop {
                running()?;
                if let Ok(answer) = tokio::time::timeout(CHECK_INTERVAL, &mut request).await {
                    return answer.map_err(|error| self.failure(error));
                }
            }
        };
        tokio::task::block_in_place(|| self.runtime.block_on(interruptible))
    }

    fn failure(&self, error: object_store::Error) -> io::Error {
        if matches!(error, object_store::Error::Precondition { .. }) {
            return changed();
        }
        let error = SqlError::new(sqlstate::IO_ERROR, self.options.redact(&ObjectError::from(error).to_string()));
        io::Error::other(error.with_hint("check the bucket, and the endpoint and the access key of the connection"))
    }
}

impl Store for Bucket {
    fn find(&self, path: &str) -> io::Result<Option<Found>> {
        let key = self.key(path)?;
        self.wait(async {
            match self.objects.head(&key).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                object => object.map(|object| Some(found(object))),
            }
        })
    }

    fn list(&self, pattern: &Pattern) -> io::Result<Vec<Found>> {
        let mut objects = self.objects.list(Some(&self.key(&pattern.base)?));
        let mut files = Vec::new();
        let mut tables = BTreeSet::new();
        while let Some(object) = self.wait(objects.try_next())? {
            let table = table_of_metadata(object.location.as_ref());
            tables.extend(table.filter(|table| table.starts_with(&pattern.base)).map(str::to_owned));

            // Some tools create an empty object for each directory.
            if object.size > 0 && pattern.matches(object.location.as_ref()) {
                self.key(object.location.as_ref())?;
                add_found(&mut files, found(object))?;
            }
        }
        // The files of an Iceberg or Delta Lake table can contain deleted rows, so they must not be read as plain
        // Parquet.
        tables.iter().try_for_each(|table| refuse_files_of_table(table, &files))?;
        Ok(files)
    }

    fn is_table(&self, directory: &str) -> io::Result<bool> {
        for name in [DELTA_DIRECTORY, ICEBERG_DIRECTORY] {
            // The directory of the tier can have such a name.
            let Ok(key) = self.key(&format!("{directory}{name}/")) else { continue };
            let mut objects = self.objects.list(Some(&key));
            while let Some(object) = self.wait(async { objects.try_next().await.or_else(none_if_denied) })? {
                if table_of_metadata(object.location.as_ref()) == Some(directory) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn open(&self, file: &Found) -> io::Result<Box<dyn OpenFile>> {
        Ok(Box::new(Object { bucket: self.clone(), key: self.key(&file.path)?, version: file.version.clone() }))
    }

    fn create(&self, path: &str) -> io::Result<Box<dyn NewFile>> {
        Ok(Box::new(Upload { bucket: self.clone(), key: self.key(path)?, unsent: Vec::new(), parts: None }))
    }
}

impl OpenFile for Object {
    fn append(&self, range: Range<u64>, out: &mut Vec<u8>) -> io::Result<()> {
        let options = GetOptions::new().with_range(Some(range.clone())).with_if_match(self.version.clone());
        let answer = self.bucket.wait(self.bucket.objects.get_opts(&self.key, options))?;
        let bytes = self.bucket.wait(answer.bytes())?;
        if bytes.len() as u64 != range.end - range.start {
            return Err(changed());
        }
        out.extend_from_slice(&bytes);
        Ok(())
    }
}

impl Upload {
    fn send_part(&mut self, part: Vec<u8>) -> io::Result<()> {
        let bucket = &self.bucket;
        let parts = match &mut self.parts {
            Some(parts) => parts,
            unstarted => unstarted.insert(bucket.wait(bucket.objects.put_multipart(&self.key))?),
        };
        bucket.wait(parts.put_part(part.into()))
    }
}

impl NewFile for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.unsent.extend_from_slice(bytes);
        // Some servers require that all parts except the last have the same size.
        while self.unsent.len() > PART_BYTES as usize {
            let rest = self.unsent.split_off(PART_BYTES as usize);
            let part = std::mem::replace(&mut self.unsent, rest);
            self.send_part(part)?;
        }
        Ok(())
    }

    fn publish(&mut self) -> io::Result<()> {
        let last = std::mem::take(&mut self.unsent);
        let Some(parts) = &mut self.parts else {
            return self.bucket.wait(self.bucket.objects.put(&self.key, last.into())).map(drop);
        };

        self.bucket.wait(parts.put_part(last.into()))?;
        self.bucket.wait(parts.complete())?;
        self.parts = None;
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(mut parts) = self.parts.take() {
            self.bucket.runtime.spawn(async move { parts.abort().await.is_ok() });
        }
    }
}

/// The credentials of a connection can be limited to a part of the bucket.
fn none_if_denied(error: object_store::Error) -> object_store::Result<Option<ObjectMeta>> {
    match error {
        object_store::Error::PermissionDenied { .. } | object_store::Error::Unauthenticated { .. } => Ok(None),
        other => Err(other),
    }
}

fn found(object: ObjectMeta) -> Found {
    Found { path: object.location.to_string(), bytes: object.size, version: object.e_tag }
}
