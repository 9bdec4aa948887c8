//! Runs each sink that is not paused while this node leads. A sink starts again when it or one of its inputs is changed,
//! and only after its previous run has ended.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use daybook_command::Stage;
use daybook_shards::{Definition, DefinitionKind, Definitions};
use daybook_sink::SinkDefinition;
use daybook_types::{Lsn, Term};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::progress::SinkLog;
use crate::runner::{Environment, Runner};
use crate::upserts::VerifyRequest;

/// How often leadership is checked while any sink is defined.
const LEADERSHIP_INTERVAL: Duration = Duration::from_millis(100);
const REQUESTS_MAX: usize = 4;

/// The last changes of a sink and of its inputs, by name.
pub(crate) type DefinitionVersions = BTreeMap<String, Lsn>;

pub(crate) struct Supervisor {
    pub environment: Arc<Environment>,
    runs: Mutex<Runs>,
}

#[derive(Default)]
struct Runs {
    by_name: BTreeMap<String, Run>,
    /// What `by_name` reflects.
    followed: Option<(Arc<Definitions>, Option<Term>)>,
    is_closed: bool,
}

struct Run {
    term: Term,
    versions: DefinitionVersions,
    requests: mpsc::Sender<VerifyRequest>,
    /// The run ends when this is dropped.
    stop: Option<oneshot::Sender<()>>,
    thread: JoinHandle<()>,
}

impl Supervisor {
    pub fn start(environment: Environment) -> Arc<Self> {
        let mut definitions = environment.shard.watch_definitions();
        let supervisor = Arc::new(Self { environment: Arc::new(environment), runs: Mutex::default() });

        let weak = Arc::downgrade(&supervisor);
        tokio::spawn(async move {
            while let Some(has_sinks) = weak.upgrade().map(|supervisor| supervisor.follow()) {
                tokio::select! {
                    changed = definitions.changed() => if changed.is_err() { return },
                    () = tokio::time::sleep(LEADERSHIP_INTERVAL), if has_sinks => {}
                }
            }
        });
        supervisor
    }

    /// `None` if the sink does not run on this node.
    pub fn requests_of(&self, name: &str) -> Option<mpsc::Sender<VerifyRequest>> {
        self.follow();
        self.runs.lock().by_name.get(name).filter(|run| run.stop.is_some()).map(|run| run.requests.clone())
    }

    pub async fn close(&self) {
        let runs = std::mem::replace(&mut *self.runs.lock(), Runs { is_closed: true, ..Runs::default() });
        futures::future::join_all(Vec::from_iter(runs.by_name.into_values().map(|run| run.thread))).await;
    }

    /// Returns whether any sink is defined.
    fn follow(&self) -> bool {
        let (shard, mut runs) = (&self.environment.shard, self.runs.lock());
        let definitions = shard.definitions();
        let has_sinks = !runs.is_closed && definitions.of_kind(DefinitionKind::Sink).next().is_some();
        let term = has_sinks.then(|| shard.leads()).flatten().map(|leadership| leadership.term);

        let before = runs.followed.replace((Arc::clone(&definitions), term));
        if before.is_some_and(|before| Arc::ptr_eq(&before.0, &definitions) && before.1 == term) {
            return has_sinks;
        }

        runs.by_name.retain(|name, run| {
            run.stop.take_if(|_| Some(run.term) != term || run.versions != versions_of(name, &definitions));
            !run.thread.is_finished()
        });
        self.remove_unused_scratch(&definitions);

        let Some(term) = term else { return has_sinks };
        for stored in definitions.of_kind(DefinitionKind::Sink) {
            if runs.by_name.get(&stored.name).is_none_or(|run| run.stop.is_none())
                && let Some(sink) = SinkDefinition::parse(&stored.text).ok().filter(|sink| !sink.paused)
            {
                let previous = runs.by_name.remove(&stored.name).map(|run| run.thread);
                runs.by_name.insert(stored.name.clone(), self.spawn(stored, sink, term, &definitions, previous));
            }
        }
        has_sinks
    }

    /// What cannot be removed now is tried again at the next change.
    fn remove_unused_scratch(&self, definitions: &Definitions) {
        let sinks = definitions.of_kind(DefinitionKind::Sink).filter_map(|sink| SinkDefinition::parse(&sink.text).ok());
        let used = Vec::from_iter(sinks.map(|sink| self.environment.scratch_of(&sink)));

        let found = std::fs::read_dir(&self.environment.scratch).into_iter().flatten().flatten();
        for path in found.map(|entry| entry.path()).filter(|path| !used.contains(path)) {
            tokio::task::spawn_blocking(|| std::fs::remove_dir_all(path));
        }
    }

    fn spawn(
        &self,
        stored: &Definition,
        sink: SinkDefinition,
        term: Term,
        definitions: &Definitions,
        previous: Option<JoinHandle<()>>,
    ) -> Run {
        let environment = Arc::clone(&self.environment);
        let log = SinkLog::new(environment.shard.fenced(term).acknowledging(Stage::Durable), stored);
        let ((stop, stopped), (requests, received)) = (oneshot::channel(), mpsc::channel(REQUESTS_MAX));
        let versions = versions_of(&stored.name, definitions);
        let runner = Runner { environment, sink, versions: versions.clone(), log, requests: received };

        let thread = tokio::task::spawn_blocking(move || {
            Handle::current().block_on(async {
                futures::future::join_all(previous).await;
                tokio::select! {
                    biased;
                    _ = stopped => {}
                    _ = Box::pin(runner.run()) => {}
                }
            });
        });
        Run { term, versions, requests, stop: Some(stop), thread }
    }
}

fn versions_of(name: &str, definitions: &Definitions) -> DefinitionVersions {
    let (mut ahead, mut versions) = (vec![name], BTreeMap::new());
    while let Some(name) = ahead.pop() {
        if let Some(found) = definitions.get(name)
            && versions.insert(name.to_owned(), found.altered).is_none()
        {
            ahead.extend(found.uses.iter().map(String::as_str));
        }
    }
    versions
}
