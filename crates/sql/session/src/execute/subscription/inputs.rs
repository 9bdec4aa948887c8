//! Reads the changes of all inputs of a subscription, and aligns them by LSN.
//!
//! Each scan in the query follows a stored table or a materialized view, and these advance independently. If a join got
//! the change of one input at LSN 12 before the other input had reached 12, the client could see half of a transaction.
//! So changes wait in a queue for each input, and are released in *steps*:
//!
//! 1. The *goal* is the LSN of the first waiting change, or the LSN for which the client wants progress.
//! 2. An input that was behind can have combined several LSNs into one change. If the goal lies inside such a change,
//!    it moves to the end of that change.
//! 3. The step waits until every input has reached the goal, and returns all changes up to it.
//!
//! A scan receives only its *selected* rows, which are those with the keys from `keys.rs`. These keys can depend on
//! another scan. For example, when Ann joins team 7, the scan of `members` returns that row. Key 7 is then added to the
//! scan of `tasks`, and the existing tasks of that team enter in the same step.
//!
//! Invariant: after each step, the returned changes of a scan add up to its selected rows at the LSN of that step.

use std::collections::VecDeque;
use std::sync::Arc;

use daybook_dataflow::ZBatch;
use daybook_query::{SqlError, check_interruption, to_sql_error};
use daybook_text::sqlstate;
use daybook_types::Lsn;
use daybook_view::{Change, SelectedRows, Subscription, SubscriptionError, SubscriptionEvent, ViewHandle};
use futures::future::select_all;

use super::computation::{Computation, check_memory};
use super::keys::Keys;
use crate::scan::scan_error::snapshot_error;

/// What a query needs of one scan.
pub(super) struct InputPlan {
    pub scan: usize,
    pub view: ViewHandle,
    /// The columns that the scan reads.
    pub columns: Vec<usize>,
    /// The keys of the rows that the query needs. `None` if it needs all rows.
    pub keys: Option<Keys>,
}

/// The open inputs, in the order of their plans.
#[derive(Default)]
pub(super) struct Inputs {
    all: Vec<Input>,
    /// The LSN of the last step.
    pub at: Lsn,
}

struct Input {
    subscription: Subscription,
    /// The changes that wait until the other inputs have reached them.
    pending: VecDeque<Arc<Change>>,
    /// All changes up to this LSN have been received. `None` until the subscription has confirmed its position.
    reached: Option<Lsn>,
}

impl Inputs {
    /// Subscribes to the changes after `at`. A *reset* makes a client discard its rows and receive them again. A
    /// subscription whose client does not support that passes its computation as `continued`, and then also follows
    /// large transactions and migrations.
    pub fn open(plans: &[InputPlan], at: Lsn, continued: Option<&Computation>) -> Self {
        let open = |plan: &InputPlan| {
            let mut subscription = plan.view.subscribe_to(at, plan.keys.as_ref().map(|keys| keys.constant.clone()));
            if let Some(computation) = continued {
                subscription = subscription.continuing(plan.columns.clone(), computation.change_filter());
            }
            Input { subscription, pending: VecDeque::new(), reached: None }
        };
        Self { all: plans.iter().map(open).collect(), at }
    }

    pub fn views(&self) -> impl Iterator<Item = ViewHandle> {
        self.all.iter().map(|input| input.subscription.view())
    }

    /// The selected rows of the only scan, before the first step.
    pub fn rows(&self) -> Result<SelectedRows, SqlError> {
        assert_eq!(self.all.len(), 1, "a query without state has one scan");
        self.all[0].subscription.rows(self.at).map_err(|error| snapshot_error(&error))
    }

    /// The selected rows of each scan, before the first step.
    pub fn load(&mut self, plans: &[InputPlan]) -> Result<Vec<Vec<ZBatch>>, SqlError> {
        let mut changes = vec![Vec::new(); plans.len()];
        let mut bytes = 0;
        for (plan, input) in plans.iter().zip(&self.all) {
            for rows in input.subscription.rows(self.at).map_err(|error| snapshot_error(&error))? {
                let rows = rows.map_err(|error| snapshot_error(&error))?;
                bytes += rows.get_array_memory_size();
                check_interruption().and(check_memory(bytes))?;
                changes[plan.scan].push(ZBatch::inserts(rows));
            }
        }
        self.follow_joined_keys(plans, changes)
    }

    /// Fails if the rows that were read may no longer be sent, for example after an erasure.
    pub fn check_history(&self) -> Result<(), SqlError> {
        self.all.iter().try_for_each(|input| input.subscription.check_history()).map_err(|error| ended(&error))
    }

    /// Advances to the next LSN with a selected change, or to `wanted` if that comes first. Returns the changes of each
    /// scan. Cancel safe.
    pub async fn step(&mut self, plans: &[InputPlan], wanted: Option<Lsn>) -> Result<Vec<Vec<ZBatch>>, SqlError> {
        let goal = loop {
            let goal = self.goal(wanted);
            let behind = self.all.iter_mut().filter(|input| goal.is_none() || input.reached < goal);
            let waits = Vec::from_iter(behind.map(|input| Box::pin(input.receive(goal))));
            match goal {
                _ if !waits.is_empty() => select_all(waits).await.0?,
                Some(goal) => break goal,
                None => std::future::pending().await,
            }
        };
        assert!(goal >= self.at, "a subscription never goes back");
        self.at = goal;

        let mut changes = vec![Vec::new(); plans.len()];
        for (plan, input) in plans.iter().zip(&mut self.all) {
            let due = input.pending.partition_point(|change| change.lsn <= goal);
            changes[plan.scan].extend(input.pending.drain(..due).map(|change| change.batch.clone()));
        }
        self.follow_joined_keys(plans, changes)
    }

    /// The LSN of the next step, as far as it is known. A relation that was behind can have skipped LSNs, and a step
    /// must not end at one of those.
    fn goal(&self, wanted: Option<Lsn>) -> Option<Lsn> {
        let changes = self.all.iter().filter_map(|input| Some(input.pending.front()?.lsn));
        let mut goal = changes.chain(wanted.map(|wanted| wanted.max(self.at))).min()?;
        while let Some(later) = self.all.iter().map(|input| input.end_of_step(goal)).find(|end| *end > goal) {
            goal = later;
        }
        Some(goal)
    }

    /// Updates the keys that scans take from other scans, and adds the rows that enter or leave to `changes`.
    fn follow_joined_keys(
        &mut self,
        plans: &[InputPlan],
        mut changes: Vec<Vec<ZBatch>>,
    ) -> Result<Vec<Vec<ZBatch>>, SqlError> {
        for (plan, input) in plans.iter().zip(&mut self.all) {
            let Some(keys) = &plan.keys else { continue };
            let keys = keys.changed_by(&changes, &plan.view.schema()).map_err(to_sql_error)?;
            if let Some(rows) = input.subscription.select(self.at, &keys).map_err(|error| snapshot_error(&error))? {
                changes[plan.scan].extend(rows);
                // The waiting changes were selected by the old keys. The input sends them again for the new ones.
                input.pending.clear();
                input.reached = None;
            }
        }
        Ok(changes)
    }
}

impl Input {
    async fn receive(&mut self, goal: Option<Lsn>) -> Result<(), SqlError> {
        match self.subscription.next_until(goal).await.map_err(|error| ended(&error))? {
            SubscriptionEvent::Change(change) => {
                self.reached = Some(change.lsn);
                self.pending.push_back(change);
            }
            SubscriptionEvent::Progress(lsn) => self.reached = Some(lsn),
        }
        Ok(())
    }

    fn end_of_step(&self, lsn: Lsn) -> Lsn {
        match self.pending.get(self.pending.partition_point(|change| change.lsn < lsn)) {
            Some(change) if change.lsn == lsn || (change.skips_lsns && change.after < lsn) => change.lsn,
            _ => self.subscription.end_of_step(lsn),
        }
    }
}

pub(super) fn ended(error: &SubscriptionError) -> SqlError {
    match error {
        SubscriptionError::FellBehind { .. }
        | SubscriptionError::Erased { .. }
        | SubscriptionError::TooLarge { .. } => SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, error.to_string())
            .with_hint("SUBSCRIBE … WITH (RESUME) sends the current rows instead of this error"),
        SubscriptionError::ColumnChanged { .. } => {
            SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, error.to_string()).with_hint("subscribe again")
        }
        SubscriptionError::View(error) => snapshot_error(error),
    }
}
