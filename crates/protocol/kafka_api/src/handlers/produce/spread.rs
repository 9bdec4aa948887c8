//! Writes the batches of a Produce request whose partitions are *spread*, which means stored in data shards.
//!
//! Such a batch is first *staged*: its data shard commits the bytes, without offsets. The main shard then orders it,
//! and assigns the offsets. Only then is the producer answered. [`SpreadWrites`] collects the batches of one request by
//! data shard, submits them, and returns the answers in the order of the request.
//!
//! A *data shard* is a Raft group on three members, and the *main shard* is the log that all members have. The leader
//! of a data shard has a [`Stager`], which takes the batches.
//!
//! An *LSN* is the number of an entry in the main shard's log. `catch_up` waits until this member has applied every
//! write that the cluster has acknowledged.

use bytes::Bytes;
use daybook_command::{AppendRefusal, Appended, ProposeError, StageBatch, StagedTransaction};
use daybook_handle::{ShardHandle, Stager, Staging};
use daybook_record::BatchHeader;
use daybook_types::{PartitionId, ShardId, TransactionalId};

type Answer = Result<Appended, AppendRefusal>;

/// The batches of each shard pass through these lists in turn, and have the same index in each.
#[derive(Default)]
pub(super) struct SpreadWrites {
    checked: Vec<ShardBatches>,
    submitted: Vec<Result<Staging, ProposeError>>,
    answered: Vec<Result<std::vec::IntoIter<Answer>, ProposeError>>,
}

struct ShardBatches {
    shard: ShardId,
    stager: Stager,
    batches: Vec<StageBatch>,
    /// Members that must have the batches, or 0 for a majority.
    replicas: usize,
}

impl SpreadWrites {
    /// The index for the batches of `shard`. They are staged only in the term in which this member leads it now.
    pub fn index_of(&mut self, main: &ShardHandle, shard: ShardId) -> Result<usize, ProposeError> {
        if let Some(index) = self.checked.iter().position(|each| each.shard == shard) {
            return Ok(index);
        }

        self.checked.push(ShardBatches { shard, stager: main.stager(shard)?, batches: Vec::new(), replicas: 0 });
        Ok(self.checked.len() - 1)
    }

    pub fn add(&mut self, index: usize, batch: StageBatch, replicas: usize) {
        let of_shard = &mut self.checked[index];
        of_shard.batches.push(batch);
        of_shard.replicas = of_shard.replicas.max(replicas);
    }

    /// Stores the applied LSN in each transactional batch as `seen`. The main shard refuses the batch if a transaction
    /// of its producer has ended after that LSN, so a delayed batch cannot join a later transaction.
    pub async fn bind_to_transactions(&mut self, main: &ShardHandle) -> Result<(), ProposeError> {
        let is_first = |each: &StageBatch| {
            each.transaction.as_ref().is_some_and(|of| !has_written(main, &of.id, each.partition, &each.batch))
        };
        if self.checked.iter().flat_map(|each| &each.batches).any(is_first) {
            main.catch_up().await?;
        }

        for batch in self.checked.iter_mut().flat_map(|each| &mut each.batches) {
            if let Some(StagedTransaction { seen, .. }) = &mut batch.transaction {
                *seen = main.applied();
            }
        }
        Ok(())
    }

    /// Returns when all batches are queued.
    pub async fn submit(&mut self) {
        for ShardBatches { stager, batches, replicas, .. } in std::mem::take(&mut self.checked) {
            self.submitted.push(match batches.is_empty() {
                true => Ok(Box::pin(std::future::ready(Ok(Vec::new())))),
                false => stager.submit(batches, replicas).await,
            });
        }
    }

    /// Waits for all answers. Cancel-safe.
    pub async fn wait(&mut self) {
        while let Some(next) = self.submitted.get_mut(self.answered.len()) {
            self.answered.push(match next {
                Ok(staging) => staging.await.map(Vec::into_iter),
                Err(error) => Err(error.clone()),
            });
        }
    }

    /// The answers for one index, in the order in which its batches were added.
    pub fn next_answer(&mut self, index: usize) -> Result<Answer, ProposeError> {
        self.answered[index].as_mut().map_err(|error| error.clone())?.next().ok_or(ProposeError::Unknown)
    }
}

/// Whether this member knows that the producer has records of an open transaction in the partition. The member need not
/// catch up then. If its knowledge is outdated, the batch is refused as late and sent again, and the sequence numbers
/// keep later batches behind it. The first batch of a transaction has no such protection.
fn has_written(main: &ShardHandle, id: &TransactionalId, partition: PartitionId, batch: &Bytes) -> bool {
    let Ok(header) = BatchHeader::read(batch) else { return false };
    main.inspect_transactions(|all| all.get(id).is_some_and(|known| known.epoch == header.producer_epoch))
        && main.log(partition).is_some_and(|log| log.is_open(header.producer_id, log.look(|tail| tail.end)))
}
