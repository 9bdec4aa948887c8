//! Appends the records of a SQL transaction to their topics before its commit, inside a Kafka transaction. This is
//! called *staging*. The records get their offsets, but stay invisible until the commit ends that Kafka transaction.
//!
//! `commit.rs` stages records in two cases. They can be too large for one entry of the log. Or producers write to their
//! topics without a pause, so that the check for conflicts needs a fixed last offset.
//!
//! If the transaction creates a table, its topic must exist for the staged records. It has a temporary name until the
//! commit, because a dropped table can still have the real one. After its prefix, that name has the time at which the
//! transaction expires, and the id of the topic, so that a topic which a crash has left can be removed later.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use daybook_catalog::UNCOMMITTED_TOPIC_PREFIX as PREFIX;
use daybook_command::{
    AppendToTransaction, Command, CreateTopic, DeleteTopic, EndTransaction, InitProducer, Proposable, ProposeError,
    SQL_TRANSACTION_PREFIX, SweepTransaction, TransactionalProducer,
};
use daybook_handle::ShardClient;
use daybook_record::join_transaction;
use daybook_text::{SqlError, sqlstate};
use daybook_types::{TopicId, TopicName, TransactionalId};
use tokio::sync::mpsc;

use crate::write::error::{CommitError, internal};
use crate::write::{Writes, in_background};

/// The size of one entry with staged records. Other writers wait for at most one such entry.
const PART_BYTES: usize = 1024 * 1024;
/// After a crash, consumers of committed records wait for this time, plus the time for the size.
const TIMEOUT_MS_MIN: usize = 60_000;
const BYTES_PER_MS_MIN: usize = 2000;

/// The Kafka transaction of one commit. Dropping this value removes whatever was not committed, also if the statement
/// is cancelled.
pub(crate) struct Staging {
    shard: ShardClient,
    runtime: tokio::runtime::Handle,
    id: TransactionalId,
    topics: Vec<CreateTopic>,
}

impl Staging {
    pub fn new(shard: &ShardClient, topics: &[CreateTopic]) -> Self {
        let id = TransactionalId::new(&format!("{SQL_TRANSACTION_PREFIX}{}", uuid::Uuid::new_v4()));
        Self { shard: shard.clone(), runtime: tokio::runtime::Handle::current(), id, topics: topics.to_vec() }
    }

    /// Appends the records, and returns the command that makes them visible. When it returns, this member has applied
    /// all of them, so its partitions end after their offsets.
    pub async fn write(&self, writes: &Arc<Writes>, bytes: usize) -> Result<EndTransaction, CommitError> {
        let timeout_ms = i32::try_from(TIMEOUT_MS_MIN + bytes / BYTES_PER_MS_MIN).unwrap_or(i32::MAX);
        let init = InitProducer { transactional_id: self.id.clone(), timeout_ms, expected: None };
        let allocated = self.propose(vec![init]).await?.pop().ok_or(ProposeError::Unknown)?;
        let producer =
            TransactionalProducer { transactional_id: self.id.clone(), id: allocated.id, epoch: allocated.epoch };

        let expires_ms = self.shard.now().0 + i64::from(timeout_ms);
        for topic in &self.topics {
            let name = TopicName::new(&format!("{PREFIX}{expires_ms}.{}", topic.id.0)).map_err(internal)?;
            self.propose(vec![CreateTopic { name, ..topic.clone() }]).await?;
        }

        let (sender, mut parts) = mpsc::channel(1);
        let writes = Arc::clone(writes);
        let writer = producer.clone();
        let reader = in_background(move || send_parts(&writes, &writer, &sender));
        while let Some(part) = parts.recv().await {
            self.propose(part).await?;
        }

        reader.await?;
        Ok(EndTransaction { producer, commits: true, bumps_epoch: false, seen: None })
    }

    async fn propose<C, T, E: Display>(&self, commands: Vec<C>) -> Result<Vec<T>, CommitError>
    where
        C: Proposable<Answer = Result<T, E>>,
    {
        let rolled_back = |cause: &dyn Display| {
            let error =
                SqlError::new(sqlstate::SERIALIZATION_FAILURE, format!("the transaction was rolled back: {cause}"));
            CommitError::from(error.with_hint("run it again"))
        };
        let applied = match self.shard.propose_entry(commands).await {
            Err(ProposeError::Unknown) => return Err(rolled_back(&"the leader has changed")),
            applied => applied?,
        };
        self.shard.wait_applied(applied.lsn).await;
        applied.answer.into_iter().collect::<Result<_, _>>().map_err(|refusal| rolled_back(&refusal))
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let topics = self.topics.iter().map(|topic| topic.id).collect();
        // The proposals of a session can depend on its advisory locks. It can have released those before the cleanup
        // runs, so the cleanup depends on none.
        self.runtime.spawn(clean_up(self.shard.holding(None), self.id.clone(), topics));
    }
}

fn send_parts(
    writes: &Writes,
    producer: &TransactionalProducer,
    parts: &mpsc::Sender<Vec<AppendToTransaction>>,
) -> Result<(), SqlError> {
    let mut part = Vec::new();
    let mut bytes = 0;
    let mut sequences = BTreeMap::new();
    writes.for_each_batch(|partition, batch| {
        if bytes >= PART_BYTES {
            parts.blocking_send(std::mem::take(&mut part)).map_err(internal)?;
            bytes = 0;
        }

        let mut batch = Vec::from(batch);
        let sequence = sequences.entry(partition).or_default();
        *sequence = join_transaction(&mut batch, producer.id, producer.epoch, *sequence).map_err(internal)?;
        bytes += batch.len();
        let transactional_id = producer.transactional_id.clone();
        part.push(AppendToTransaction { transactional_id, partition, joins: true, batch: batch.into() });
        Ok(())
    })?;
    parts.blocking_send(part).map_err(internal)
}

/// If this fails, the transaction times out, and a later call removes its topics.
async fn clean_up(shard: ShardClient, id: TransactionalId, topics: Vec<TopicId>) -> Result<(), ProposeError> {
    // A commit that is still on its way is applied before this command, or is refused.
    let fence = InitProducer { transactional_id: id.clone(), timeout_ms: TIMEOUT_MS_MIN as i32, expected: None };
    shard.wait_applied(shard.propose(fence).await?.lsn).await;

    // The margin lets the timeout of another transaction take effect first.
    const MARGIN_MS: i64 = 3_600_000;
    let expired_ms = shard.now().0 - MARGIN_MS;
    let mut commands = vec![Command::from(SweepTransaction::Unused { transactional_id: id, unused_ms: 0 })];
    for topic in shard.catalog().topics() {
        if let Some((expires_ms, id)) = topic.name.as_str().strip_prefix(PREFIX).and_then(|rest| rest.split_once('.'))
            && id == topic.id.0.to_string()
            && (topics.contains(&topic.id) || expires_ms.parse().is_ok_and(|ms: i64| ms < expired_ms))
        {
            commands.push(DeleteTopic { id: topic.id }.into());
        }
    }
    shard.propose_all(commands).await.map(drop)
}
