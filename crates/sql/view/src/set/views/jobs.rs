//! Starts and ends the job that keeps one table or view current. `follow.rs` calls this when the catalog changes, and
//! `temporary.rs` when a subscription needs a view of its own.
//!
//! For example, after `CREATE MATERIALIZED VIEW totals`, `shared` creates the `StoredRelation` through which queries
//! will read it. `run` then collects all that the job needs in a `RunContext`, and spawns a `Runner` in the pool of
//! threads. After `DROP`, `end` stops that job and deletes its directory. A relation whose query cannot be planned gets
//! no job. `stalled` still gives it a `StoredRelation`, through which queries learn the reason.
//!
//! A new job first waits for the job that has last used its directory, so the stored state never has two writers.
//!
//! The methods belong to `Inner`, which has what all relations of this member share, such as the `pool`, the `memory`
//! budget and the client of the log (`shard`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use datafusion::arrow::datatypes::{Schema, SchemaRef};
use daybook_account::{Account, Interruption, Owner};
use daybook_sql_catalog::CatalogItem;
use daybook_table::TableDefinition;
use daybook_types::Lsn;
use daybook_world::Job;
use parking_lot::Mutex;

use super::{Inner, Running, StateStart};
use crate::maintain::run_context::RunContext;
use crate::maintain::runner::Runner;
use crate::plan::compiled::Compiled;
use crate::relation::{Registration, RunStatus, Stop, StoredRelation};
use crate::store::state_dir::{remove_dir, remove_state, state_name};
use crate::types::definition::ViewDefinition;
use crate::types::invalid_and_late_records::RejectedRecords;
use crate::types::options::ViewOptions;
use crate::types::removed_input::ViewOrigin;
use crate::types::status::ViewState;

impl Inner {
    /// A view that is not run. Its state stays on disk.
    pub(super) fn stalled(&self, definition: &CatalogItem, dir: PathBuf, reason: String) -> Running {
        let name = &definition.name;
        tracing::error!(view = %name, %reason, "view stalled");
        let view = ViewDefinition {
            name: name.to_owned(),
            is_table: definition.is_stored_table(),
            retain: self.options.retain,
            ..Default::default()
        };
        let shared = self.shared(&view, &dir, Arc::new(Schema::empty()), None, None);
        shared.note_error(&reason);
        shared.set_state(ViewState::Stalled { reason });
        Running { planned: None, shared, job: None, account: None, dir }
    }

    pub(super) fn shared(
        &self,
        view: &ViewDefinition,
        dir: &Path,
        schema: SchemaRef,
        key: Option<Vec<usize>>,
        table: Option<&TableDefinition>,
    ) -> Arc<StoredRelation> {
        let interest = self.wake_ups.register();
        Arc::new(StoredRelation {
            state_name: state_name(dir),
            lineage: Arc::clone(&self.switches.lineage),
            schema,
            key,
            is_table: view.is_table,
            table: table.cloned().map(Box::new),
            topic: view.topic.as_ref().map(|(topic, _)| topic.clone()),
            states: Default::default(),
            lsn: interest.reached.clone(),
            status: RunStatus::new(RejectedRecords::new(self.options.rejected_max)),
            registration: Registration::new(view.name.clone()),
            requests: Default::default(),
            interest,
            hold: Arc::default(),
            holders: Default::default(),
            pinned: Default::default(),
            router: Default::default(),
            definitions: self.definitions.clone(),
            owner_check: Arc::clone(&self.owner_check),
            shard: self.shard.clone(),
            clock: Arc::clone(&self.options.clock),
        })
    }

    pub(super) fn run(
        &self,
        StateStart { is_temporary, created, is_new, moved_to, is_successor, earlier_job }: StateStart,
        definition: ViewDefinition,
        compiled: Compiled,
        shared: Arc<StoredRelation>,
        dir: PathBuf,
        owner: Owner,
    ) -> Running {
        // A temporary view exists only on this member.
        let other_members = self.options.other_members.clone().filter(|_| !is_temporary);
        let context = RunContext {
            shared: Arc::clone(&shared),
            origin: ViewOrigin { topics: compiled.topics(), lsn: created, moved_to },
            compiled,
            definition,
            is_temporary,
            is_new: is_new && !is_successor,
            // The statement that created the state has checked its input.
            complete_at: Mutex::new(is_new.then_some(created)),
            shard: self.shard.clone(),
            log_chunks: self.log_chunks.clone(),
            dir: dir.clone(),
            options: ViewOptions { other_members, ..self.options.clone() },
            memory: self.memory.share(),
            storage: self.storage.entry(),
            wake_ups: Arc::clone(&self.wake_ups),
            switches: Arc::clone(&self.switches),
            earliest_step_end: Mutex::new(Lsn(0)),
            must_compare_inputs: false.into(),
            has_copied: false.into(),
        };

        let account = Account::open(owner);
        let temporary_dir = is_temporary.then(|| dir.clone());
        let job = self.spawn(account.clone(), async move {
            earlier_job.into_iter().for_each(Job::join);
            Runner::new(context).run().await;
            temporary_dir.inspect(|dir| remove_dir(dir));
        });
        Running { planned: None, shared, job: Some(job), account: Some(account), dir }
    }

    /// Stops a view that was dropped or has moved away. The returned job removes its state.
    pub(super) fn end(&self, Running { shared, job, account, dir, .. }: Running) -> Job {
        shared.requests.set_stop(Stop::Drop);
        shared.set_state(ViewState::Dropped);
        shared.hold.release();
        account.inspect(|account| account.interrupt(Interruption::Ended));

        self.spawn(Account::open(Owner::TemporaryView { subscription: None }), async move {
            job.into_iter().for_each(Job::join);
            shared.states.withdraw();
            remove_state(&dir);
        })
    }

    /// Each turn of `work` runs in `account`, to which its memory is attributed.
    fn spawn(&self, account: Account, work: impl Future<Output = ()> + Send + 'static) -> Job {
        let mut work = Box::pin(work);
        self.pool.spawn(std::future::poll_fn(move |context| account.run(|| work.as_mut().poll(context))))
    }
}
