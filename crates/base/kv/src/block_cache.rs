//! The cache of blocks, which an index store and any number of tables can share.

use std::fmt;
use std::path::Path;

use fjall::{Config, Database};

/// Clones share the memory and its limit.
// The engine does not export the type of its cache, so this holds a configuration that contains one.
#[derive(Clone)]
pub struct BlockCache(Config);

impl BlockCache {
    pub fn new(bytes_max: u64) -> Self {
        Self(Database::builder(Path::new("/")).cache_size(bytes_max).into_config())
    }

    /// Opens a database that uses this cache. The keys of blocks include a number that is unique in the process.
    pub(crate) fn open(&self, mut config: Config) -> fjall::Result<Database> {
        config.cache = self.0.cache.clone();
        Database::open(config)
    }
}

impl Default for BlockCache {
    fn default() -> Self {
        Self::new(16 * 1024 * 1024)
    }
}

impl fmt::Debug for BlockCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlockCache").field("bytes", &self.0.cache.size()).finish()
    }
}
