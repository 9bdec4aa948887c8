//! Starts and stops the sources or the sinks of this node as their definitions change.
//!
//! A connector must run on one member at a time: the one that holds its *lease*. The [`Supervisor`] watches the
//! definitions and the leases, and gives each connector whose lease it holds a *run* in a pool of threads. It cancels
//! that run when the lease ends, or when the connector or one of its inputs is altered, and starts a new one if it
//! still has the lease. Sources and sinks each implement [`Connectors`] to say what a run does.
//!
//! Invariant: a run starts only after the previous run of the same connector has ended on this node.
//!
//! A *source* copies data from another system, and a *sink* sends data to one. A *definition* is the stored form of
//! such a SQL object in the log (`shard`), with the LSN at which it was last `altered` and the names that it `uses`.
//! The `LeaseKeeper` takes and renews leases whenever it is polled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use daybook_handle::{Definition, DefinitionId, Definitions, HeldLease, LeaseKeeper, ShardClient};
use daybook_types::Lsn;
use daybook_world::Pool;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

/// How often the leases are checked while any connector is defined.
const LEASE_INTERVAL: Duration = Duration::from_millis(100);

/// The last changes of a definition and of its inputs, by name.
pub type DefinitionVersions = BTreeMap<String, Lsn>;

/// The leases that this node holds.
pub type Leases = BTreeMap<DefinitionId, HeldLease>;

/// What the supervisor needs to run one family of connectors: either all sources, or all sinks.
pub trait Connectors: Send + Sync + 'static {
    /// What statements use to reach a run.
    type Api: Clone + Send;
    type Runner: Send + 'static;
    /// The name of the threads of the runs, and the size of their stacks.
    const THREAD_NAME: &'static str;
    const STACK_BYTES: usize;

    /// Whether the definition is one of these connectors.
    fn runs(&self, stored: &Definition) -> bool;

    /// The leases that this node holds among `connectors`. By default, only the leader holds any. It may block.
    fn leases(&self, keeper: &mut LeaseKeeper, connectors: &[&Definition]) -> Leases {
        keeper.poll(connectors, |_, _| true)
    }

    /// The topic that the connector writes, if the log would not refuse the writes of an earlier run there. A run
    /// starts only after all earlier ones with this target.
    fn unfenced_target(&self, _stored: &Definition) -> Option<String> {
        None
    }

    /// The names of the definitions that it reads without depending on them.
    fn further_inputs(&self, _stored: &Definition) -> Vec<String> {
        Vec::new()
    }

    /// The last changes of the connector `name` and of all that it reads. A run ends when they change.
    fn versions_of(&self, name: &str, definitions: &Definitions) -> DefinitionVersions {
        let further = definitions.get(name).map(|stored| self.further_inputs(stored)).unwrap_or_default();
        let mut ahead = Vec::from_iter(further.iter().map(String::as_str).chain([name]));

        let mut versions = BTreeMap::new();
        while let Some(name) = ahead.pop() {
            if let Some(found) = definitions.get(name)
                && versions.insert(name.to_owned(), found.altered).is_none()
            {
                ahead.extend(found.uses.iter().map(String::as_str));
            }
        }
        versions
    }

    /// Creates the runner for a definition, and the handle through which it is reached. Returns `None` if there is
    /// nothing to run. The runner must propose only under `lease`.
    fn prepare(
        self: &Arc<Self>,
        stored: &Definition,
        lease: &HeldLease,
        versions: &DefinitionVersions,
    ) -> Option<(Self::Api, Self::Runner)>;

    /// Runs one connector. It may block, because the others then get further threads. It can be cancelled wherever it
    /// awaits.
    fn run(runner: Self::Runner) -> impl Future<Output = ()> + Send;

    /// Removes the local files of dropped definitions. It is called on every member.
    fn clean_up(&self, _definitions: &Definitions) {}
}

/// Starts and stops the connectors of this node as their definitions change. Dropping it cancels all runs without
/// waiting for them.
pub struct Supervisor<C: Connectors> {
    pub environment: Arc<C>,
    shard: ShardClient,
    runtime: Handle,
    pool: Pool,
    runs: Mutex<Runs<C::Api>>,
}

struct Runs<Api> {
    by_name: BTreeMap<String, Run<Api>>,
    /// The definitions and leases for which `by_name` was last updated.
    followed: Option<(Arc<Definitions>, Leases)>,
    /// The connectors among those definitions.
    connectors: Vec<Arc<Definition>>,
    keeper: LeaseKeeper,
    is_closed: bool,
}

struct Run<Api> {
    id: DefinitionId,
    lease: HeldLease,
    versions: DefinitionVersions,
    target: Option<String>,
    api: Api,
    /// The run ends when this is dropped.
    stop: Option<oneshot::Sender<()>>,
    /// Closed when it has ended.
    ended: watch::Receiver<()>,
}

impl<C: Connectors> Supervisor<C> {
    pub fn start(shard: ShardClient, environment: C, runtime: Handle) -> io::Result<Arc<Self>> {
        let pool = Pool::start(C::THREAD_NAME, C::STACK_BYTES)?;
        let mut definitions = shard.watch_definitions();
        let keeper = LeaseKeeper::new(shard.clone(), runtime.clone());
        let runs = Mutex::new(Runs {
            by_name: BTreeMap::new(),
            followed: None,
            connectors: Vec::new(),
            keeper,
            is_closed: false,
        });
        let supervisor = Arc::new(Self { environment: Arc::new(environment), shard, runtime, pool, runs });

        let weak = Arc::downgrade(&supervisor);
        supervisor.runtime.spawn(async move {
            while let Some(supervisor) = weak.upgrade() {
                let has_any = tokio::task::spawn_blocking(move || supervisor.follow()).await.unwrap_or(true);
                tokio::select! {
                    changed = definitions.changed() => if changed.is_err() { return },
                    () = tokio::time::sleep(LEASE_INTERVAL), if has_any => {}
                }
            }
        });
        Ok(supervisor)
    }

    /// Runs `work` beside the connectors. It may block, and can use the timers and the sockets of the runtime.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let runtime = self.runtime.clone();
        let mut work = Box::pin(work);
        self.pool.spawn(std::future::poll_fn(move |context| {
            let _entered = runtime.enter();
            work.as_mut().poll(context)
        }));
    }

    /// Returns the handle of a running connector, or `None` if the current definition does not run on this node.
    pub fn api_of(&self, name: &str) -> Option<C::Api> {
        self.follow();
        self.runs.lock().by_name.get(name).filter(|run| run.stop.is_some()).map(|run| run.api.clone())
    }

    /// Waits until the run of a dropped definition has ended on this node.
    pub async fn ended(&self, name: &str) {
        self.follow();
        let ended = self.runs.lock().by_name.get(name).map(|run| run.ended.clone());
        all_ended(ended).await;
    }

    /// Ends all runs, and starts no others.
    pub async fn close(&self) {
        let ends = {
            let mut runs = self.runs.lock();
            runs.is_closed = true;
            Vec::from_iter(std::mem::take(&mut runs.by_name).into_values().map(|run| run.ended))
        };
        all_ended(ends).await;
    }

    /// Stops and starts runs, so that they match the current definitions and leases. Returns whether any connector is
    /// defined.
    fn follow(&self) -> bool {
        let runs = &mut *self.runs.lock();
        if runs.is_closed {
            return false;
        }

        let definitions = self.shard.definitions();
        if runs.followed.as_ref().is_none_or(|(known, _)| !Arc::ptr_eq(known, &definitions)) {
            runs.connectors = definitions.all().filter(|stored| self.environment.runs(stored)).cloned().collect();
        }
        let has_any = !runs.connectors.is_empty();
        let leases =
            self.environment.leases(&mut runs.keeper, &Vec::from_iter(runs.connectors.iter().map(Arc::as_ref)));

        let before = runs.followed.replace((Arc::clone(&definitions), leases.clone()));
        if before.is_some_and(|before| Arc::ptr_eq(&before.0, &definitions) && before.1 == leases) {
            return has_any;
        }

        runs.by_name.retain(|name, run| {
            let is_same = definitions.get(name).is_some_and(|found| found.id == run.id);
            // Dropping `stop` cancels the run. It stays in the map until it has ended, so that its successor can wait
            // for it.
            run.stop.take_if(|_| {
                !is_same
                    || leases.get(&run.id) != Some(&run.lease)
                    || run.versions != self.environment.versions_of(name, &definitions)
            });
            run.stop.is_some() || run.ended.has_changed().is_ok()
        });
        self.environment.clean_up(&definitions);

        for stored in &runs.connectors {
            let Some(lease) = leases.get(&stored.id) else { continue };
            if runs.by_name.get(&stored.name).is_some_and(|run| run.stop.is_some()) {
                continue;
            }

            // A renamed connector can still run under its former name.
            let target = self.environment.unfenced_target(stored);
            let has_target = |run: &Run<C::Api>| run.stop.is_none() && target.is_some() && run.target == target;
            let previous = runs
                .by_name
                .iter()
                .filter(|(name, run)| **name == stored.name || run.id == stored.id || has_target(run));
            let previous = previous.map(|(_, run)| run.ended.clone()).collect();
            if let Some(run) = self.start_run(stored, lease, &definitions, previous) {
                runs.by_name.insert(stored.name.clone(), Run { target, ..run });
            }
        }
        has_any
    }

    fn start_run(
        &self,
        stored: &Definition,
        lease: &HeldLease,
        definitions: &Definitions,
        previous: Vec<watch::Receiver<()>>,
    ) -> Option<Run<C::Api>> {
        let versions = self.environment.versions_of(&stored.name, definitions);
        let (api, runner) = self.environment.prepare(stored, lease, &versions)?;
        let (stop, stopped) = oneshot::channel();
        let (running, ended) = watch::channel(());

        self.spawn(async move {
            all_ended(previous).await;
            tokio::select! {
                biased;
                _ = stopped => {}
                () = Box::pin(C::run(runner)) => {}
            }
            drop(running);
        });
        Some(Run { id: stored.id, lease: lease.clone(), versions, target: None, api, stop: Some(stop), ended })
    }
}

impl<C: Connectors> fmt::Debug for Supervisor<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Supervisor").finish_non_exhaustive()
    }
}

async fn all_ended(ends: impl IntoIterator<Item = watch::Receiver<()>>) {
    for mut ended in ends {
        // Nothing is sent, so this returns when the sender is dropped.
        let _ = ended.changed().await;
    }
}
