//! Connects the column cache, which keeps columnar copies of relations for fast scans, to the set of views.
//!
//! The cache knows nothing about the catalog of tables and views (`definitions`). At the start, it gets a function that
//! says whether a relation and its topics still exist on this member, and it deletes the files of all others.

use std::sync::Arc;

use daybook_table::column_cache::{CachedRelation, SetIdentity};

use super::Inner;
use crate::set::erasure::await_first_erasure;

impl Inner {
    /// Tells the cache which files to keep. `elsewhere` has the relations that only other members of the cluster store.
    /// Blocks.
    pub(super) fn start_column_cache(&self) {
        let cache = &self.options.column_cache;
        let shard = self.shard.clone();
        let definitions = self.definitions.clone();
        if cache.options().disk_bytes_max == 0 {
            return;
        }

        let elsewhere = Arc::clone(&self.elsewhere);
        cache.keep_only(move |identity: &SetIdentity| {
            let catalog = shard.catalog();
            let exists = match &identity.relation {
                CachedRelation::Definition(id) => {
                    definitions.current().by_id(*id).is_some() && !elsewhere.lock().contains(id)
                }
                CachedRelation::Topic(topic, _) => catalog.topic_by_id(*topic).is_some(),
            };
            exists && identity.topics.iter().all(|topic| catalog.topic_by_id(*topic).is_some())
        });
        await_first_erasure(&self.shard);
    }
}
