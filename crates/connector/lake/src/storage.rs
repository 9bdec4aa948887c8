//! Reads, writes and lists files by their URL, so that the sinks for files and Iceberg treat a local directory and a
//! bucket alike.
//!
//! A file is complete and durable when the call that writes it returns. Every local path is checked against
//! `sinks.directory`, because a catalog or a manifest can name any path.
//!
//! `sinks.directory` is the server's setting for the only directory in which sinks may use local files. All calls
//! block. `Requests` lets them wait for the network, and ends them when the sink stops.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Component, Path, PathBuf};

use bytes::Bytes;
use daybook_bucket::ObjectError;
use daybook_connector_api::sink::{TargetError, TargetOptions, TargetSpec};

use super::blocking::Requests;
use super::bucket::SinkBucket;
use super::{Result, scratch_failed};

/// The largest file that is read into memory. Iceberg's own manifests have about 8 MB.
pub(crate) const METADATA_BYTES_MAX: u64 = 64 << 20;

pub(crate) enum Storage {
    Local(Directory),
    Bucket(SinkBucket),
}

pub(crate) struct Directory {
    /// Canonical.
    root: PathBuf,
    requests: Requests,
}

impl Storage {
    /// The storage that contains `url`. The endpoint and the credentials are those of `options`.
    pub(crate) fn connect(url: &str, spec: &TargetSpec, options: &TargetOptions, requests: &Requests) -> Result<Self> {
        if !Self::is_local(url) {
            return SinkBucket::connect(url, spec, options, requests).map(Self::Bucket);
        }

        let root = spec.files_directory.as_ref().ok_or_else(|| {
            TargetError::Invalid(format!(
                "{url} is a local path; set sinks.directory in the configuration, or use s3://"
            ))
        })?;
        let canonical = create_directories(root).and_then(|()| root.canonicalize());
        let root = canonical.map_err(|error| failed("sinks.directory", &error))?;
        Ok(Self::Local(Directory { root, requests: requests.clone() }))
    }

    pub(crate) fn is_local(url: &str) -> bool {
        !url.contains("://") || url.starts_with("file:")
    }

    /// Whether this is a table of Amazon S3 Tables. That service removes unused files itself, and does not offer listing or
    /// deleting to clients. AWS reserves the suffix for it.
    pub(crate) fn is_maintained_by_service(&self) -> bool {
        matches!(self, Self::Bucket(bucket) if bucket.name.bucket.ends_with("--table-s3"))
    }

    /// Checks the credentials with a request below `directory` that changes nothing, and has an empty answer.
    pub(crate) fn sign_in(&self, directory: &str) -> Result<()> {
        if matches!(self, Self::Local(_)) || self.is_maintained_by_service() {
            return Ok(());
        }
        self.list(&format!("{directory}/_daybook-sign-in"), "").map(drop)
    }

    /// Writes a file under a name that no other writer uses, and returns its size.
    pub(crate) fn put(&self, url: &str, mut contents: impl Read + Seek) -> Result<u64> {
        contents.rewind().map_err(scratch_failed)?;
        match self {
            Self::Bucket(bucket) => bucket.wait(url, bucket.client.put_in_parts(&bucket.path(url)?, contents)),
            Self::Local(directory) => directory.at(url, |path| {
                create_directories(parent(path))?;
                let mut file = File::create(path)?;
                let bytes = io::copy(&mut contents, &mut file)?;
                file.sync_all()?;
                sync_parent(path).map(|()| bytes)
            }),
        }
    }

    /// Writes a file atomically. Returns false if it exists.
    pub(crate) fn create(&self, url: &str, contents: Vec<u8>) -> Result<bool> {
        match self {
            Self::Bucket(bucket) => bucket.wait(url, bucket.client.create(&bucket.path(url)?, contents.into())),
            Self::Local(directory) => directory.at(url, |path| {
                let temporary = path.with_extension(format!("{}.tmp", uuid::Uuid::new_v4()));
                create_directories(parent(path))?;
                fs::write(&temporary, contents)?;
                File::open(&temporary)?.sync_all()?;

                let linked = unless(ErrorKind::AlreadyExists, fs::hard_link(&temporary, path));
                unless(ErrorKind::NotFound, fs::remove_file(&temporary))?;
                sync_parent(path)?;
                Ok(linked?.is_some())
            }),
        }
    }

    pub(crate) fn get(&self, url: &str) -> Result<Bytes> {
        match self {
            Self::Bucket(bucket) => bucket.wait(url, bucket.client.get(&bucket.path(url)?, None, METADATA_BYTES_MAX)),
            Self::Local(directory) => directory.at(url, |path| match fs::metadata(path)?.len() {
                0..=METADATA_BYTES_MAX => fs::read(path).map(Bytes::from),
                _ => Err(ErrorKind::FileTooLarge.into()),
            }),
        }
    }

    pub(crate) fn get_range(&self, url: &str, range: Range<u64>) -> Result<Bytes> {
        match self {
            Self::Bucket(bucket) => {
                bucket.wait(url, bucket.client.get(&bucket.path(url)?, Some(range), METADATA_BYTES_MAX))
            }
            Self::Local(directory) => directory.at(url, |path| {
                let mut bytes = vec![0; (range.end - range.start) as usize];
                File::open(path)?.read_exact_at(&mut bytes, range.start)?;
                Ok(bytes.into())
            }),
        }
    }

    /// Whether a file exists. It must not be empty.
    pub(crate) fn exists(&self, url: &str) -> Result<bool> {
        match self {
            Self::Bucket(bucket) => {
                let path = bucket.path(url)?;
                bucket.wait(url, async {
                    match bucket.client.get(&path, Some(0..1), METADATA_BYTES_MAX).await {
                        Err(ObjectError::Missing(_)) => Ok(false),
                        result => result.map(|_| true),
                    }
                })
            }
            Self::Local(directory) => directory.at(url, Path::try_exists),
        }
    }

    /// The sorted names of the files in a directory that are greater than `after`.
    pub(crate) fn list(&self, url: &str, after: &str) -> Result<Vec<String>> {
        let mut names = match self {
            Self::Bucket(bucket) => {
                let after = (!after.is_empty()).then(|| bucket.path(&format!("{url}/{after}"))).transpose()?;
                bucket.wait(url, bucket.client.list(&bucket.path(url)?, after.as_ref()))?
            }
            Self::Local(directory) => directory.at(url, |path| {
                let entries = unless(ErrorKind::NotFound, fs::read_dir(path))?.into_iter().flatten();
                entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
            })?,
        };

        names.retain(|name| name.as_str() > after);
        names.sort();
        Ok(names)
    }

    /// Does nothing if `from` does not exist, so that it can be repeated.
    pub(crate) fn rename(&self, from: &str, to: &str) -> Result<()> {
        match self {
            Self::Bucket(bucket) => bucket.wait(to, bucket.client.rename(&bucket.path(from)?, &bucket.path(to)?)),
            Self::Local(directory) => {
                let from = directory.path(from)?;
                directory.at(to, |to| {
                    create_directories(parent(to))?;
                    unless(ErrorKind::NotFound, fs::rename(from, to))?;
                    sync_parent(to)
                })
            }
        }
    }

    /// Ignores files that do not exist.
    pub(crate) fn delete(&self, urls: impl IntoIterator<Item = String>) -> Result<()> {
        match self {
            Self::Bucket(bucket) => {
                let paths = urls.into_iter().map(|url| bucket.path(&url)).collect::<Result<_>>()?;
                bucket.wait(&bucket.url(), bucket.client.delete(paths))
            }
            Self::Local(directory) => urls.into_iter().try_for_each(|url| {
                directory.at(&url, |path| unless(ErrorKind::NotFound, fs::remove_file(path)).map(drop))
            }),
        }
    }
}

impl Directory {
    fn at<T>(&self, url: &str, action: impl FnOnce(&Path) -> io::Result<T>) -> Result<T> {
        self.requests.check_running()?;
        action(&self.path(url)?).map_err(|error| failed(url, &error))
    }

    fn path(&self, url: &str) -> Result<PathBuf> {
        let path = self.root.join(url.strip_prefix("file:").unwrap_or(url));
        let existing = path.ancestors().find_map(|ancestor| ancestor.canonicalize().ok());

        let is_inside = existing.is_some_and(|existing| existing.starts_with(&self.root));
        if !is_inside || path.components().any(|part| part == Component::ParentDir) {
            return Err(TargetError::Invalid(format!("{url} is outside sinks.directory; use a path below it")));
        }
        Ok(path)
    }
}

/// Unlike `create_dir_all`, makes the new directories durable.
fn create_directories(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing: Vec<_> = path.ancestors().take_while(|ancestor| !ancestor.exists()).collect();

    fs::create_dir_all(&path)?;
    missing.into_iter().try_for_each(sync_parent)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent(path))?.sync_all()
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn unless<T>(expected: ErrorKind, result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == expected => Ok(None),
        result => result.map(Some),
    }
}

fn failed(url: &str, error: &io::Error) -> TargetError {
    TargetError::Unavailable(format!("cannot use {url}: {error}; check the directory, its permissions and its disk"))
}
