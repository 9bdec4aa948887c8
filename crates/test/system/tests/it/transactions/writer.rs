//! Producers that write transactions over several partitions and end them in every way there is.

use std::sync::Arc;
use std::time::Duration;

use daybook_test_history::transactions::Plan;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::transactions::campaign::{CampaignContext, PARTITIONS_PER_TOPIC};
use crate::transactions::instance::{After, Instance};

/// The shortest timeout that librdkafka accepts.
const TIMEOUT_MS: u32 = 1_000;
/// The server checks for timeouts four times per second.
const TIMED_OUT: Duration = Duration::from_millis(TIMEOUT_MS as u64 + 500);
/// Each writer begins with these, beginning at its own number.
const FIRST: [Plan; 5] = [Plan::Fence, Plan::Commit, Plan::TimeOut, Plan::Leave, Plan::Abort];

pub struct TransactionalClient {
    shared: Arc<CampaignContext>,
    transactional_id: u32,
    instance: Option<Instance>,
    rng: StdRng,
}

impl TransactionalClient {
    pub fn new(shared: &Arc<CampaignContext>, number: u32, seed: u64) -> Self {
        let rng = StdRng::seed_from_u64(seed ^ u64::from(number) << 32);
        Self { shared: Arc::clone(shared), transactional_id: number, instance: None, rng }
    }

    /// Writes until the run ends.
    pub fn run(mut self) -> Result<(), String> {
        let mut first = FIRST;
        first.rotate_left(self.transactional_id as usize % FIRST.len());
        for plan in first {
            self.transact(plan)?;
        }
        while !self.shared.is_over() {
            let plan = match self.rng.random_range(0..100) {
                0..65 => Plan::Commit,
                65..88 => Plan::Abort,
                88..93 => Plan::Fence,
                93..98 => Plan::Leave,
                _ => Plan::TimeOut,
            };
            self.transact(plan)?;
        }
        Ok(())
    }

    fn open(&self) -> Result<Instance, String> {
        Instance::open(&self.shared, self.transactional_id, TIMEOUT_MS)
    }

    fn transact(&mut self, plan: Plan) -> Result<(), String> {
        let instance = match self.instance.take() {
            Some(instance) => instance,
            None => self.open()?,
        };
        let transaction = instance.begin(plan)?;
        let partitions: Vec<_> =
            (0..self.rng.random_range(2..8)).map(|_| self.rng.random_range(0..PARTITIONS_PER_TOPIC)).collect();
        if !instance.write(transaction, partitions) {
            let after = instance.abort(transaction)?;
            self.keep(instance, after);
            return Ok(());
        }
        let after = match plan {
            Plan::Commit | Plan::Interrupt => instance.commit(transaction)?,
            Plan::Abort => instance.abort(transaction)?,
            Plan::TimeOut => {
                std::thread::sleep(TIMED_OUT);
                instance.commit(transaction)?
            }
            Plan::Fence => {
                let successor = self.open()?;
                let after = instance.commit(transaction)?;
                if after != After::Gone {
                    return Err(format!("transaction {transaction} is committed after its producer was fenced"));
                }
                self.instance = Some(successor);
                return Ok(());
            }
            Plan::Leave => {
                instance.leave();
                return Ok(());
            }
        };
        self.keep(instance, after);
        Ok(())
    }

    fn keep(&mut self, instance: Instance, after: After) {
        self.instance = (after != After::Gone).then_some(instance);
    }
}
