//! Decides whether a user may read or write a path, for `read_parquet`, `read_csv`, `read_json` and `COPY … TO`. A
//! *connection* is a named object with credentials, which an administrator creates. A *sink* is a job that continuously
//! exports a table, here as files.
//!
//! An administrator may use all files below `sinks.directory`. Other users, and all paths in buckets, need a connection whose
//! option `reads` or `targets` allows the path. So only an administrator chooses the hosts that receive requests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use daybook_bucket::Provider;
use daybook_command::DefinitionKind;
use daybook_connector_statements::sink::{ConnectionDefinition, ConnectionKind, SinkDefinition};
use daybook_query::SqlError;
use daybook_text::sqlstate;

use super::bucket::Bucket;
use super::directory::Directory;
use super::failure::with_path;
use super::store::{Found, Store, part_of_table};
use super::wildcards::{NAMES_MAX, Pattern, SINK_DIRECTORY, has_wildcards};
use crate::{FileOptions, FileUser};

/// The limit of a key in S3.
const PATH_BYTES_MAX: usize = 1024;
/// The beginnings of the options that only a connection to an object store has.
const BUCKET_OPTIONS: [&str; 5] = ["access_key_id", "endpoint", "region", "google_", "azure_"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
}

impl Access {
    fn check(self, connection: &ConnectionDefinition, path: &str) -> Result<(), SqlError> {
        match self {
            Self::Read => connection.check_read(path),
            Self::Write => connection.check_target(path),
        }
    }
}

/// A path that the user may use.
pub(super) struct FileLocation {
    pub store: Box<dyn Store>,
    /// Within the store, without `/` at its ends. It can have wildcards.
    pub path: String,
    /// `SCHEME://BUCKET/`, or nothing for local files.
    url_prefix: String,
    /// Whether the path may be used as that of one file, and whether the files below it may be read. A connection can
    /// allow only one of these, as `data/*` does for the path `data`.
    may_be_file: bool,
    may_be_directory: bool,
    /// The directories above the path, or above its first wildcard, in which the user may read all files. Each is empty,
    /// or ends with `/`.
    readable_parents: Vec<String>,
}

impl FileLocation {
    pub fn authorize(
        user: &dyn FileUser,
        written: &str,
        connection: Option<&str>,
        access: Access,
    ) -> Result<Self, SqlError> {
        let options = user.file_options();
        let stored = connection.map(|name| user.connection(name)).transpose()?;
        let connection = stored.as_deref().map(|stored| stored.connection()).transpose()?;
        match connection {
            Some(connection) => check_kind(connection, written, access, options)?,
            None => user.identity().authorize_administrator("using files without a connection").map_err(|denied| {
                SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, format!("permission denied: {denied}"))
                    .with_hint("name a connection that SHOW CONNECTIONS lists")
            })?,
        }

        // A connection can allow a local path either relative to `sinks.directory` or as an absolute path.
        let (path, url_prefix, absolute_prefix) = split(written, options)?;
        check_names(written, path, access)?;
        let check = |path: &str, suffix: &str| {
            let Some(connection) = connection else { return Ok(()) };
            let check_form = |prefix: &str| access.check(connection, &format!("{prefix}{path}{suffix}"));
            check_form(&url_prefix).or_else(|denied| check_form(&absolute_prefix).map_err(|_| denied))
        };
        let may_be_directory = access == Access::Read
            && !has_wildcards(path)
            && check(path, if path.is_empty() { "*" } else { "/*" }).is_ok();
        let as_file = check(path, "");
        let may_be_file = as_file.is_ok() && !path.is_empty();
        if !may_be_directory {
            as_file?;
        }
        if access == Access::Write {
            refuse_files_of_sink(user, &url_prefix, path)?;
        }

        let base = Pattern::new(path).base;
        let parents = std::iter::once("").chain(base.match_indices('/').map(|(slash, _)| &base[..=slash]));
        let readable_parents = parents.filter(|parent| check(parent, "*").is_ok()).map(str::to_owned).collect();

        let store: Box<dyn Store> = match Provider::of_url(&url_prefix) {
            Some(_) => Box::new(connect(&url_prefix, connection, options)?),
            None => Box::new(open_directory(options, access)?),
        };
        Ok(Self { store, path: path.to_owned(), url_prefix, may_be_file, may_be_directory, readable_parents })
    }

    /// The name of a file of this store in messages and results.
    pub fn shown(&self, path: &str) -> String {
        format!("{}{path}", self.url_prefix)
    }

    /// At least one file, in the order of the paths. A directory stands for the files below it that match `names`.
    pub fn files(&self, names: &str) -> Result<Vec<Found>, SqlError> {
        let Self { store, path, .. } = self;
        let mut files = with_path("read", &self.shown(path), || {
            if has_wildcards(path) {
                return Ok(store.list(&Pattern::new(path))?);
            }

            // In a bucket, an empty object can mark a directory.
            let file = if self.may_be_file { store.find(path)? } else { None };
            if self.may_be_directory && file.as_ref().is_none_or(|file| file.bytes == 0) {
                let below = store.list(&Pattern::new(format!("{path}/**/{names}").trim_start_matches('/')))?;
                if !below.is_empty() {
                    return Ok(below);
                }
            }
            Ok(Vec::from_iter(file))
        })?;

        if files.is_empty() {
            let base = if self.url_prefix.is_empty() { "a local path begins at sinks.directory, and " } else { "" };
            return Err(SqlError::new(sqlstate::UNDEFINED_FILE, format!("no file matches \"{}\"", self.shown(path)))
                .with_hint(format!("{base}a directory stands for the files {names} below it")));
        }
        files.sort_by(|left, right| left.path.cmp(&right.path));
        Ok(files)
    }

    /// Fails if the path is inside an Iceberg or Delta Lake table, as `orders/data` is. [`Self::files`] finds only the
    /// tables that are at the path or below it.
    pub fn refuse_part_of_table(&self) -> Result<(), SqlError> {
        with_path("read", &self.shown(&self.path), || {
            for parent in &self.readable_parents {
                if self.store.is_table(parent)? {
                    return Err(part_of_table().into());
                }
            }
            Ok(())
        })
    }
}

fn check_kind(
    connection: &ConnectionDefinition,
    path: &str,
    access: Access,
    options: &FileOptions,
) -> Result<(), SqlError> {
    let is_bucket_option = |name: &String| BUCKET_OPTIONS.iter().any(|own| name.starts_with(own));
    // A connection that uses the server's role needs no such option.
    let is_for_buckets = connection.options.keys().any(is_bucket_option)
        || (options.policy.may_use_aws_role && access.check(connection, "*").is_ok());

    let message = if connection.kind != "files" {
        format!("connection \"{}\" is for {}, not for files", connection.name, connection.kind)
    } else if is_for_buckets && Provider::of_url(path).is_none() {
        // An administrator who gives a connection to a bucket the pattern `*` does not expect that this also allows
        // local files.
        format!("connection \"{}\" is for buckets, so the path must begin with s3://, gs:// or az://", connection.name)
    } else {
        return Ok(());
    };
    Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message))
}

/// Refuses to write below the path of a sink. Readers would take such a file for rows of the sink, and the sink would
/// not notice if one of its files were replaced.
fn refuse_files_of_sink(user: &dyn FileUser, url_prefix: &str, path: &str) -> Result<(), SqlError> {
    let contains_path = |sink: &SinkDefinition| {
        let Some(url) = sink.options.get("path").filter(|_| sink.kind == "files") else { return false };
        let url = ["file://", "file:"].iter().find_map(|scheme| url.strip_prefix(scheme)).unwrap_or(url);
        // A sink with several tables can later write any directory that its template can name.
        let url = match url.split_once('{') {
            Some((fixed, _)) => fixed.rsplit_once('/').map_or("", |(parent, _)| parent),
            None => url,
        };
        split(url, user.file_options()).is_ok_and(|(directory, sink_prefix, _)| {
            let directory = Path::new(directory);
            sink_prefix == url_prefix && Path::new(path).starts_with(directory.strip_prefix(".").unwrap_or(directory))
        })
    };

    let definitions = user.definitions();
    let mut sinks = definitions.of_kind(DefinitionKind::Sink);
    let Some(sink) = sinks.find(|sink| sink.sink().is_ok_and(contains_path)) else { return Ok(()) };
    let owner = if user.sees(sink) { format!("sink \"{}\"", sink.name) } else { "a sink".to_owned() };
    let message = format!("permission denied: \"{url_prefix}{path}\" is below the path of {owner}");
    Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message).with_hint("write the file to another directory"))
}

/// The path within its store, and what precedes it in its shown form and in its absolute form.
fn split<'p>(written: &'p str, options: &FileOptions) -> Result<(&'p str, String, String), SqlError> {
    if let Some((provider, url)) = Provider::of_url(written) {
        let scheme = provider.scheme();
        let (bucket, path) = url.split_once('/').unwrap_or((url, ""));
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if !bucket.bytes().all(is_name) || bucket.bytes().all(|byte| byte == b'.') {
            return Err(SqlError::invalid_parameter("the path does not have a valid name of a bucket").with_hint(
                format!("write {scheme}BUCKET/PATH; the credentials and the endpoint belong to the connection"),
            ));
        }
        let prefix = format!("{scheme}{bucket}/");
        return Ok((path.trim_end_matches('/'), prefix.clone(), prefix));
    }
    if written.contains("://") {
        return Err(SqlError::unsupported("this kind of URL is not supported")
            .with_hint("use s3://, gs:// or az:// with BUCKET/PATH, or a path below sinks.directory"));
    }

    let root = format!("{}/", root(options)?.to_string_lossy().trim_end_matches('/'));
    let path = written.strip_prefix(&root).unwrap_or(written);
    if path.starts_with('/') {
        return Err(outside(written));
    }
    Ok((path.trim_end_matches('/'), String::new(), root))
}

fn check_names(written: &str, path: &str, access: Access) -> Result<(), SqlError> {
    if path.len() > PATH_BYTES_MAX || path.split('/').count() > NAMES_MAX {
        let message = format!("a path can have at most {PATH_BYTES_MAX} bytes and {NAMES_MAX} names");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    if path.split('/').any(|name| name == "..") {
        return Err(outside(written));
    }
    if path.split('/').any(|name| name.eq_ignore_ascii_case(SINK_DIRECTORY)) {
        let message = format!("permission denied: a directory named {SINK_DIRECTORY} belongs to its sink");
        return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message));
    }

    let is_invalid = |name: &str| matches!(name, "" | ".") || name.contains('\\') || name.contains(char::is_control);
    if path.split_terminator('/').any(is_invalid) {
        return Err(SqlError::invalid_parameter(format!("{written:?} is not a valid path"))
            .with_hint("write names with one / between them, and without ./ and backslashes"));
    }
    if access == Access::Write && (has_wildcards(path) || path.is_empty() || written.ends_with('/')) {
        return Err(SqlError::invalid_parameter(format!("\"{written}\" is not the path of one file"))
            .with_hint("write a name without wildcards, such as exports/orders.parquet"));
    }
    Ok(())
}

fn outside(path: &str) -> SqlError {
    SqlError::new(
        sqlstate::INSUFFICIENT_PRIVILEGE,
        format!("permission denied: \"{path}\" can be outside the allowed directory"),
    )
    .with_hint("write a path without .. ; a local path is relative to sinks.directory")
}

fn root(options: &FileOptions) -> Result<&Path, SqlError> {
    options.policy.directory.as_deref().ok_or_else(|| {
        SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, "the configuration does not allow local files")
            .with_hint("set sinks.directory, or use s3:// with a connection; daybook load reads the files of a client")
    })
}

fn open_directory(options: &FileOptions, access: Access) -> Result<Directory, SqlError> {
    let root = root(options)?;
    with_path("open", "sinks.directory", || {
        if access == Access::Write {
            std::fs::create_dir_all(root)?;
        }
        let root = root.canonicalize()?;

        let overlaps = |own: PathBuf| own.starts_with(&root) || root.starts_with(&own);
        if options.own_directories.iter().filter_map(|own| own.canonicalize().ok()).any(overlaps) {
            let error =
                SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, "it overlaps the data or the secrets of the server");
            return Err(error.with_hint("choose a directory beside data, wal.dir and secrets.directory").into());
        }
        Ok(Directory::open(&root)?)
    })
}

/// Sends no request. `url` is `SCHEME://BUCKET/`.
fn connect(url: &str, connection: Option<&ConnectionDefinition>, options: &FileOptions) -> Result<Bucket, SqlError> {
    let Some((connection, connect_bucket)) = connection.zip(options.connect_bucket) else {
        return Err(SqlError::invalid_parameter("a path in a bucket needs the option connection").with_hint(
            "create one with CREATE CONNECTION name TO FILES (access_key_id = …, reads = 's3://BUCKET/*')",
        ));
    };

    let kind = ConnectionKind { names: &["files"], options: Vec::new() };
    let resolved = connection.options_with(&kind, &BTreeMap::new())?.resolve(&options.policy)?;
    let client = connect_bucket(url, resolved.values(), options.policy.may_use_aws_role).map_err(|cause| {
        SqlError::invalid_parameter(format!("connection \"{}\": {}", connection.name, resolved.redact(&cause)))
    })?;

    let own = options.own_bucket.as_ref().map(|url| format!("{url}/"));
    let own_prefix = own.and_then(|own| Some(own.strip_prefix(url)?.to_owned()));
    Ok(Bucket::new(client, resolved, own_prefix))
}
