//! `daybook.disk_usage`: what the files in the data directory of this member belong to (`docs/formats/data-dir.md`).
//!
//! The sizes that the components report omit preallocated files, garbage and files that nothing owns any more. Those are what
//! an operator with a full disk looks for, so this measures the files. Each of them is counted exactly once.
//!
//! The directory has one folder for each *shard*, which is a replicated log with its state. In it, `index` is a
//! key-value store for state other than records, `tier` is the cache of object storage, and `reserve` is a file that
//! keeps space free for the next checkpoint.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use datafusion::scalar::ScalarValue;
use daybook_view::ViewHandle;

use super::system_table::{SystemTable, bigint, number, text, texts};
use crate::authorize::privileges::Privileges;
use crate::context::engine_context::EngineContext;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;
/// Deeper than any directory that the server creates.
const DEPTH_MAX: usize = 16;

/// One pass over the data directory.
struct Measurement<'a> {
    shared: &'a EngineContext,
    /// The name of each topic, by the form that its id has in the names of directories.
    topics: HashMap<String, String>,
    /// The device and the inode of each counted file that has several names.
    linked_files: HashSet<(u64, u64)>,
    /// The bytes counted so far, by the kind and the name of what they belong to.
    bytes: BTreeMap<(&'static str, Option<String>), u64>,
}

/// Builds `daybook.disk_usage`. It names every topic and relation, so only administrators get rows.
pub(super) fn disk_usage(privileges: &Privileges) -> SystemTable {
    let privileges = privileges.clone();
    SystemTable::new(vec![text("kind"), text("name"), bigint("bytes")], move || {
        let shared = &*privileges.shared;
        let directory = shared.options.data_directory.as_ref().filter(|_| privileges.identity.is_administrator());
        let Some(directory) = directory else { return Ok(Vec::new()) };

        let catalog = shared.shard.catalog();
        let topics = catalog.topics().map(|topic| (topic.id.0.simple().to_string(), topic.name.to_string())).collect();
        let mut measurement = Measurement { shared, topics, linked_files: HashSet::new(), bytes: BTreeMap::new() };
        measurement.add_data_directory(directory);

        let parts = measurement.bytes.into_iter().filter(|(_, bytes)| *bytes > 0);
        Ok(parts.map(|((kind, name), bytes)| vec![texts(kind), ScalarValue::Utf8(name), number(bytes)]).collect())
    })
}

impl Measurement<'_> {
    /// A snapshot that is being received links to the files of its shard, so the shards come first.
    fn add_data_directory(&mut self, directory: &Path) {
        let is_shard = |name: &str| name.strip_prefix("shard-").is_some_and(|number| number.parse::<u32>().is_ok());
        let (shards, others): (Vec<_>, Vec<_>) = entries(directory).partition(|(name, _)| is_shard(name));
        for (name, path) in shards {
            self.add_shard(&name, &path);
        }

        for (name, path) in others {
            match name.as_str() {
                "sink-scratch" => self.add("sink_scratch", None, &path),
                _ => self.add("other", path.is_dir().then_some(name), &path),
            }
        }
    }

    /// The directory `pins` links to files that are still in use, and to those that only a backup keeps. So it comes last.
    fn add_shard(&mut self, shard: &str, directory: &Path) {
        let mut found = Vec::from_iter(entries(directory));
        found.sort_by_key(|(name, _)| name == "pins");

        for (name, path) in found {
            match name.as_str() {
                // With `wal.dir`, this is a link to another device.
                "wal" => self.add("wal", Some(shard.to_owned()), &path.canonicalize().unwrap_or(path)),
                "index" => self.add("index_store", Some(shard.to_owned()), &path),
                "partitions" => self.add_partitions(&path),
                "views" => self.add_relations(&path),
                "column-cache" => self.add("column_cache", None, &path),
                "row-versions" => self.add("row_versions", None, &path),
                "tier" => self.add("bucket_cache", Some(shard.to_owned()), &path),
                "reserve" => self.add("reserve", Some(shard.to_owned()), &path),
                _ => self.add("other", path.is_dir().then(|| format!("{shard}/{name}")), &path),
            }
        }
    }

    /// The files of a deleted topic have no name.
    fn add_partitions(&mut self, directory: &Path) {
        for (name, path) in entries(directory) {
            let topic = name.split_once('-').and_then(|(id, _)| self.topics.get(id)).cloned();
            self.add("topic", topic, &path);
        }
    }

    fn add_relations(&mut self, directory: &Path) {
        let relations = self.shared.views.by_directory();
        for (name, path) in entries(directory) {
            match relations.get(&name) {
                Some(relation) => self.add_relation(relation, &path),
                None => self.add("other", Some(format!("views/{name}")), &path),
            }
        }
    }

    /// The rows, the indexes and the *held* changes (those that a sink or a view has not read yet) of a relation share
    /// its files. Only their sizes before compression are known, so they get the same proportions of the files.
    fn add_relation(&mut self, relation: &ViewHandle, directory: &Path) {
        let name = relation.name();
        let definition = self.shared.definitions().get(&name).cloned();
        let mut parts = vec![("held_changes", name.clone(), relation.held_bytes())];
        for (index_name, index) in definition.iter().flat_map(|definition| definition.indexes()) {
            let bytes = index.dropped_column.is_none().then(|| relation.index_bytes(&index.parts)).flatten();
            parts.push(("index", index_name, bytes.unwrap_or(0)));
        }

        let total = self.size_of(directory, DEPTH_MAX);
        let uncompressed = parts.iter().fold(relation.result_bytes(), |sum, (.., bytes)| sum.saturating_add(*bytes));
        let scale = total as f64 / uncompressed.max(total).max(1) as f64;
        let mut rest = total;
        for (kind, name, bytes) in parts {
            let bytes = rest.min((bytes as f64 * scale) as u64);
            rest -= bytes;
            *self.bytes.entry((kind, Some(name))).or_default() += bytes;
        }

        let is_table = relation.is_table() && !definition.is_some_and(|definition| definition.is_scheduled());
        *self.bytes.entry((if is_table { "table" } else { "view" }, Some(name))).or_default() += rest;
    }

    fn add(&mut self, kind: &'static str, name: Option<String>, path: &Path) {
        let bytes = self.size_of(path, DEPTH_MAX);
        *self.bytes.entry((kind, name)).or_default() += bytes;
    }

    /// The allocated space, as `du` reports it. A file that is removed meanwhile has none.
    fn size_of(&mut self, path: &Path, depth_max: usize) -> u64 {
        let Ok(metadata) = path.symlink_metadata() else { return 0 };
        let own_bytes = metadata.blocks().saturating_mul(BLOCK_BYTES);
        if metadata.is_dir() && depth_max > 0 {
            return entries(path)
                .fold(own_bytes, |sum, (_, path)| sum.saturating_add(self.size_of(&path, depth_max - 1)));
        }

        let is_counted = metadata.nlink() > 1 && !self.linked_files.insert((metadata.dev(), metadata.ino()));
        if is_counted { 0 } else { own_bytes }
    }
}

/// The name and the path of each entry. A directory that cannot be read has none.
fn entries(directory: &Path) -> impl Iterator<Item = (String, PathBuf)> + use<> {
    let found = fs::read_dir(directory).into_iter().flatten().flatten();
    found.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()))
}
