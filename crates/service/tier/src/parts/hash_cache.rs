//! Remembers the hashes of the entries in a restore point, so that the next one can make patches without a download.
//!
//! A *restore point* is a checkpoint in the bucket. Its key-value entries are divided into *parts*. The next one
//! uploads only a *patch* for each changed part, and finds the changed entries by comparing their hashes.
//!
//! The hashes take 8 bytes for each entry, which is too much for memory. They are kept in a file without a name, so they
//! end with the process. If that file cannot be written or read, the caller downloads the entries.

use std::collections::HashMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use daybook_kv::pages::HashKey;

use crate::chunk::Content;

pub(crate) struct HashCache {
    key: HashKey,
    file: Option<File>,
    file_bytes: u64,
    /// By the digest of a part: where its hashes begin in the file, and their checksum.
    parts: HashMap<u128, (u64, Content)>,
}

impl Default for HashCache {
    /// A cache that keeps nothing, with a new key.
    fn default() -> Self {
        Self { key: HashKey(rand::random()), file: None, file_bytes: 0, parts: HashMap::new() }
    }
}

impl HashCache {
    /// An empty cache with the same key. Its file has the name `path` for a moment.
    pub fn successor(&self, path: &Path) -> Self {
        let file = File::options().read(true).write(true).create(true).truncate(true).open(path);
        let file = file.and_then(|file| fs::remove_file(path).map(|()| file));
        Self { key: self.key, file: file.ok(), ..Self::default() }
    }

    pub fn key(&self) -> HashKey {
        self.key
    }

    pub fn insert(&mut self, digest: u128, hashes: &[u64]) {
        let bytes = Vec::from_iter(hashes.iter().flat_map(|hash| hash.to_be_bytes()));
        if self.file.as_ref().is_some_and(|file| file.write_all_at(&bytes, self.file_bytes).is_ok()) {
            self.parts.insert(digest, (self.file_bytes, Content::of(&bytes)));
            self.file_bytes += bytes.len() as u64;
        } else {
            // The disk is probably full, and the log needs the space.
            self.file = None;
        }
    }

    pub fn get(&self, digest: u128) -> Option<Vec<u64>> {
        let (at, content) = self.parts.get(&digest)?;
        let mut bytes = vec![0; content.bytes as usize];
        self.file.as_ref()?.read_exact_at(&mut bytes, *at).ok()?;

        let hashes = bytes.as_chunks().0.iter().map(|hash| u64::from_be_bytes(*hash));
        (Content::of(&bytes) == *content).then(|| hashes.collect())
    }
}
