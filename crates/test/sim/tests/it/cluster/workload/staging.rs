//! Sends batches as Kafka's Produce does: those of a spread partition are staged on the leader of its data shard.

use daybook_command::{
    AppendBatch, AppendRefusal, AppendToTransaction, Appended, ProposeError, StageBatch, StagedTransaction,
};
use daybook_handle::Stager;
use daybook_types::{Lsn, PartitionId};

use super::{REQUEST_MS_MAX, Unanswered, Workload};
use crate::cluster::run::{chance, random, sleep_ms, within};
use crate::cluster::world::Running;

/// The other requests go to shard 0 with their bytes, like those of SQL and HTTP.
const STAGED_PERCENT: u64 = 85;

type Answer = Result<Appended, AppendRefusal>;

impl Workload {
    /// Pipelines batches for one partition.
    pub(super) async fn produce(&self, appends: Vec<AppendBatch>) -> Vec<Result<Answer, Unanswered>> {
        if !(self.is_spread && chance(STAGED_PERCENT)) {
            return self.pipeline(appends).await;
        }

        let staged = |AppendBatch { partition, batch }| StageBatch { partition, transaction: None, batch };
        self.stage(appends.into_iter().map(staged).collect()).await
    }

    /// Repeats the batch until it is answered.
    pub(super) async fn produce_in_transaction(&self, append: AppendToTransaction) -> Answer {
        if !self.is_spread {
            return self.retry(append).await;
        }

        let AppendToTransaction { transactional_id: id, partition, joins, batch } = append;
        let staged = StageBatch { partition, transaction: Some(StagedTransaction { id, joins, seen: Lsn(0) }), batch };
        loop {
            if let Ok(answer) = self.stage(vec![staged.clone()]).await.remove(0) {
                return answer;
            }
        }
    }

    async fn stage(&self, batches: Vec<StageBatch>) -> Vec<Result<Answer, Unanswered>> {
        let mut answers = vec![Err(Unanswered::NotApplied); batches.len()];
        if let Some((Running { shard: main, process, .. }, stager)) = self.find_stager(batches[0].partition).await {
            let exchange = async {
                let mut submitted = Vec::new();
                for (mut batch, answer) in batches.into_iter().zip(&mut answers) {
                    if let Some(transaction) = &mut batch.transaction {
                        let Ok(()) = main.catch_up().await else { break };
                        transaction.seen = main.applied();
                    }
                    *answer = Err(Unanswered::Unknown);
                    submitted.push((stager.submit(vec![batch], 0).await, answer));
                }

                for (staging, answer) in submitted {
                    *answer = match async { staging?.await }.await {
                        Ok(mut answers) => Ok(answers.remove(0)),
                        Err(ProposeError::Unknown) => Err(Unanswered::Unknown),
                        Err(_) => Err(Unanswered::NotApplied),
                    };
                }
            };
            within(REQUEST_MS_MAX, process.unless_crashed(self.cluster.turns.next().run(exchange))).await;
        }

        if answers.iter().any(Result::is_err) {
            sleep_ms(random(1..200)).await;
        }
        answers
    }

    /// Asks any member for the leader, so the result can be a former one.
    async fn find_stager(&self, partition: PartitionId) -> Option<(Running, Stager)> {
        let asked = self.connect().await.shard;
        let leader = self.cluster.machine(asked.spread_leader(partition)?.node?)?.running()?;
        let stager = leader.shard.stager(asked.placement(partition)?.shard).ok()?;
        Some((leader, stager))
    }
}
