//! Keeps the tombstones of a compacted topic in which one key has several encodings (decision 184).
//!
//! Compaction compares the bytes of keys, so a tombstone does not remove the records with another encoding. If it expired,
//! a new table, a new member or a replay would get the deleted row from them again. The right to read a topic is enough
//! to create a table over it, so the config changes only if the owner of the table may change it.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use daybook_command::{AlterTopicConfigs, DefinitionId};
use daybook_types::TopicId;

use super::Inner;

const CONFIG: &str = "delete.retention.ms";
/// A tombstone stays for at least one more compaction, which is much longer.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is cancelled. The leader need not keep a table, so every member that does proposes.
pub(super) async fn keep_tombstones(views: Weak<Inner>) {
    let mut warned = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some((shard, topics)) = views.upgrade().map(|views| (views.shard.clone(), views.expiring_topics())) else {
            return;
        };

        for (id, definition, table) in topics {
            let is_allowed = views.upgrade().and_then(|views| views.owner_check.may_configure_topic(definition));
            if is_allowed == Some(false) && warned.insert(definition) {
                tracing::warn!(
                    %table,
                    "a key has several encodings in the topic of a table, whose owner may not alter that topic; \
                     make its {CONFIG} unlimited, or a new copy of the table can have deleted rows"
                );
            }
            if is_allowed != Some(true) {
                continue;
            }

            let changes = vec![(CONFIG.to_owned(), Some(i64::MAX.to_string()))];
            if shard.propose(AlterTopicConfigs { id, changes }).await.is_ok_and(|applied| applied.answer.is_ok()) {
                tracing::warn!(
                    %table,
                    "a key has several encodings in the topic of a table; {CONFIG} of that topic is now unlimited"
                );
            }
        }
    }
}

impl Inner {
    /// The topics whose tombstones must not expire, but still do, each with its table. It does not wait for a busy table.
    fn expiring_topics(&self) -> Vec<(TopicId, DefinitionId, String)> {
        let Some(set) = self.running.try_lock() else { return Vec::new() };
        let catalog = self.shard.catalog();
        let expiring = set.views.iter().filter_map(|(name, running)| {
            let definition = running.shared.links().id?;
            let kept = running.shared.kept.try_read()?;
            let id = kept.as_ref()?.table.as_ref().filter(|table| table.has_respelled_keys)?.identity.topic;
            let settings = &catalog.topic_by_id(id)?.settings;
            let expires = settings.is_compacted() && settings.delete_retention_ms < i64::MAX && !settings.internal;
            expires.then(|| (id, definition, name.clone()))
        });
        expiring.collect()
    }
}
