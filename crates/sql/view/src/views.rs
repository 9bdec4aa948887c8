//! The views of a shard: starts defined views and stops dropped ones.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

use datafusion::arrow::datatypes::{Schema, SchemaRef};
use daybook_account::{Account, Interruption, Owner};
use daybook_catalog::Catalog;
use daybook_dataflow::OperatorStatus;
use daybook_query::{CreateView, STACK_BYTES, SqlError};
use daybook_shards::{Definition, DefinitionKind, Definitions, ShardClient, ViewReport};
use daybook_text::sqlstate;
use daybook_types::{Lsn, TopicId, TopicName};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::compiled::{Compiled, Shape};
use crate::definition::ViewDefinition;
use crate::dependencies::{version, visible_to};
use crate::dump::{DumpPages, dump, state_name};
use crate::error::ViewsError;
use crate::handle::{TemporaryView, ViewHandle};
use crate::options::ViewOptions;
use crate::rejected::RejectedRecords;
use crate::runner::Runner;
use crate::shared::{Shared, StatusDetails, Stop};
use crate::status::ViewState;

/// The directory of temporary views and of incomplete copies, emptied at startup.
pub(crate) const TEMPORARY: &str = "temporary";

/// The views of a shard. Clones are cheap.
#[derive(Clone)]
pub struct Views {
    inner: Arc<Inner>,
}

struct Inner {
    shard: ShardClient,
    dir: PathBuf,
    options: ViewOptions,
    running: Mutex<Set>,
    temporary: AtomicU64,
    follower: Mutex<Option<tokio::task::JoinHandle<()>>>,
}

/// The running views and the definitions that they were started from.
#[derive(Default)]
struct Set {
    definitions: Option<Arc<Definitions>>,
    views: BTreeMap<String, Running>,
    /// Views that are ending, and temporary ones.
    ending: Vec<JoinHandle<()>>,
    temporary: Vec<Weak<Shared>>,
    is_closed: bool,
}

struct Running {
    version: Lsn,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    account: Option<Account>,
    dir: PathBuf,
}

/// A view that can be maintained.
#[derive(Clone, Debug)]
pub struct Checked {
    pub schema: SchemaRef,
    /// The columns that identify a row, if known.
    pub key: Option<Vec<usize>>,
    /// The definitions that the query depends on, directly or indirectly.
    pub uses: Vec<String>,
    /// The operators, starting with the output. Each is listed before its inputs.
    pub operators: Vec<OperatorStatus>,
}

impl Views {
    /// Starts all defined views and watches for definition changes. State is stored in `dir`. On return, every defined
    /// view has a handle.
    pub async fn start(shard: ShardClient, dir: PathBuf, options: ViewOptions) -> Result<Self, ViewsError> {
        let inner = Arc::new(Inner {
            shard,
            dir,
            options,
            running: Mutex::default(),
            temporary: AtomicU64::new(0),
            follower: Mutex::new(None),
        });
        let starting = Arc::clone(&inner);
        let started = tokio::task::spawn_blocking(move || {
            starting.prepare_dir()?;
            starting.follow_definitions();
            starting.remove_orphaned_state()
        });
        started.await.expect("starting views does not panic, and is not cancelled")?;
        let follower = tokio::spawn(follow(Arc::downgrade(&inner), inner.shard.watch_definitions()));
        *inner.follower.lock() = Some(follower);
        Ok(Self { inner })
    }

    /// Plans a view without running it. The error names any part that cannot be maintained and gives its position in
    /// the SELECT.
    pub fn check(&self, create: &CreateView) -> Result<Checked, SqlError> {
        self.check_with(create, self.inner.shard.definitions())
    }

    /// Like [`Self::check`], over definitions that need not be in the log yet.
    pub fn check_with(&self, create: &CreateView, definitions: Arc<Definitions>) -> Result<Checked, SqlError> {
        let view = ViewDefinition::of(create, self.inner.options.retain)?;
        let compiled = Compiled::plan_new(&view.select, definitions)?;
        let Shape { schema, key, operators, .. } = compiled.shape()?;
        let catalog = self.inner.shard.catalog();
        let mut topics = Vec::new();
        for input in &compiled.inputs {
            topics.extend(
                input
                    .topics(&catalog)
                    .map_err(|error| SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, error.to_string()))?,
            );
        }
        if let Some((topic, _)) = &view.topic {
            check_topic(topic, &topics, &catalog)?;
        }
        Ok(Checked { schema, key, uses: compiled.uses, operators })
    }

    /// `None`: no materialized view has that name.
    pub fn view(&self, name: &str) -> Option<ViewHandle> {
        self.inner.follow_definitions();
        let running = self.inner.running.lock();
        running.views.get(name).map(|running| ViewHandle { shared: Arc::clone(&running.shared) })
    }

    /// By name, ascending.
    pub fn all(&self) -> Vec<ViewHandle> {
        self.inner.follow_definitions();
        let running = self.inner.running.lock();
        running.views.values().map(|running| ViewHandle { shared: Arc::clone(&running.shared) }).collect()
    }

    /// Runs a SELECT as a view until the returned value is dropped. The view is first built from the log.
    pub fn temporary(&self, select: &str) -> Result<TemporaryView, SqlError> {
        let compiled = Compiled::plan_new(select, self.inner.shard.definitions())?;
        let number = self.inner.temporary.fetch_add(1, Ordering::Relaxed);
        let name = format!("{TEMPORARY} {number}");
        let dir = self.inner.dir.join(TEMPORARY).join(number.to_string());
        let definition =
            ViewDefinition { name, select: select.to_owned(), retain: self.inner.options.retain, topic: None };
        let shape = compiled.shape()?;
        let shared = self.inner.shared(&definition, shape.schema, shape.key);

        let owner = Owner::TemporaryView { subscription: Account::current() };
        let running = self.inner.run(Lsn(0), definition, compiled, Arc::clone(&shared), dir.clone(), owner);
        let thread = running.thread;
        let ending = std::thread::Builder::new().name("view-end".to_owned()).spawn(move || {
            let _ = thread.map(JoinHandle::join);
            remove_dir(&dir);
        });
        let mut set = self.inner.running.lock();
        set.ending.extend(ending.ok());
        set.temporary.retain(|shared| shared.strong_count() > 0);
        set.temporary.push(Arc::downgrade(&shared));
        drop(set);
        Ok(TemporaryView { handle: ViewHandle { shared } })
    }

    /// What the other members need to know about each view, by the name of its directory.
    pub fn reports(&self) -> Vec<(String, ViewReport)> {
        let report = |running: &Running| {
            let is_live = *running.shared.state.lock() == ViewState::Live;
            let known = running.shared.about.lock().report;
            let is_stalled = known.has_lost_input || running.shared.is_stopped();
            (state_name(&running.dir), ViewReport { is_live: is_live && !is_stalled, is_stalled, ..known })
        };
        // The lock is held while new views are planned. Other members wait for a view that is not reported.
        let set = self.inner.running.try_lock_for(std::time::Duration::from_millis(10));
        set.map(|set| set.views.values().map(report).collect()).unwrap_or_default()
    }

    /// The stored state of all views, or of the one with the directory name `only`, for [`crate::import_dump`]. It is
    /// not ahead of the LSN that is applied on return.
    pub async fn dump(&self, only: Option<&str>) -> Result<DumpPages, String> {
        let is_wanted = |running: &&Running| only.is_none_or(|name| name == state_name(&running.dir));
        let begin = |running: &Running| dump(ViewHandle { shared: Arc::clone(&running.shared) }, running.dir.clone());
        let dumps: Vec<_> = self.inner.running.lock().views.values().filter(is_wanted).map(begin).collect();
        if self.inner.running.lock().is_closed {
            return Err("the server is stopping".to_owned());
        }
        Ok(Box::new(futures::future::try_join_all(dumps).await?.into_iter().flatten()))
    }

    /// Checkpoints and stops all views.
    pub async fn close(self) {
        self.end(Stop::Close).await;
    }

    /// Stops all views as in a power failure, losing progress since the last checkpoint. For tests.
    pub async fn abandon(self) {
        self.end(Stop::Abandon).await;
    }

    async fn end(self, stop: Stop) {
        if let Some(follower) = self.inner.follower.lock().take() {
            follower.abort();
        }
        let inner = Arc::clone(&self.inner);
        let ended = tokio::task::spawn_blocking(move || {
            let mut set = inner.running.lock();
            set.is_closed = true;
            let views = std::mem::take(&mut set.views);
            let (ending, temporary) = (std::mem::take(&mut set.ending), std::mem::take(&mut set.temporary));
            drop(set);
            for shared in temporary.iter().filter_map(Weak::upgrade) {
                shared.stop.send_replace(Stop::Drop);
            }
            for running in views.values() {
                running.shared.stop.send_replace(stop);
            }
            let threads = views.into_values().filter_map(|running| running.thread);
            threads.chain(ending).for_each(|thread| drop(thread.join()));
        });
        let _ = ended.await;
    }
}

/// Whether a view over `inputs` may write its changes to a topic.
fn check_topic(topic: &str, inputs: &[TopicId], catalog: &Catalog) -> Result<(), SqlError> {
    TopicName::new(topic).map_err(|error| SqlError::invalid_parameter(format!("topic: {error}")))?;
    let refused = match catalog.topic(topic) {
        Some(own) if inputs.contains(&own.id) => format!("topic: \"{topic}\" is an input of the view itself"),
        Some(own) if own.settings.streams => {
            format!("topic: \"{topic}\" is an event topic and cannot be a changelog topic")
        }
        _ if catalog.is_reserved(topic) => {
            format!("topic: \"{topic}\" is reserved for an internal topic")
        }
        _ => return Ok(()),
    };
    Err(SqlError::invalid_parameter(refused).with_hint("write its changes to another topic"))
}

/// Starts and stops views when the definitions change.
async fn follow(inner: Weak<Inner>, mut definitions: watch::Receiver<Arc<Definitions>>) {
    while let Some(inner) = inner.upgrade() {
        let followed = tokio::task::spawn_blocking(move || inner.follow_definitions());
        if followed.await.is_err() || definitions.changed().await.is_err() {
            return;
        }
    }
}

impl Drop for Inner {
    /// Does not wait for the views. State that is not stored in time is recomputed.
    fn drop(&mut self) {
        for running in self.running.get_mut().views.values() {
            running.shared.stop.send_replace(Stop::Close);
        }
    }
}

impl Inner {
    fn prepare_dir(&self) -> Result<(), ViewsError> {
        let temporary = self.dir.join(TEMPORARY);
        let fail = |verb, path: &Path| {
            let path = path.to_owned();
            move |source| ViewsError::Io { verb, path, source }
        };
        if temporary.exists() {
            std::fs::remove_dir_all(&temporary).map_err(fail("remove", &temporary))?;
        }
        std::fs::create_dir_all(&self.dir).map_err(fail("make", &self.dir))
    }

    /// Removes the state of views that were dropped while this process was not running.
    fn remove_orphaned_state(&self) -> Result<(), ViewsError> {
        let fail = |source| ViewsError::Io { verb: "list", path: self.dir.clone(), source };
        let running = self.running.lock();
        for entry in std::fs::read_dir(&self.dir).map_err(fail)? {
            let path = entry.map_err(fail)?.path();
            if path.is_dir() && !path.ends_with(TEMPORARY) && !running.views.values().any(|running| running.dir == path)
            {
                tracing::info!(dir = %path.display(), "removing the state of a view that is no longer defined");
                remove_dir(&path);
            }
        }
        Ok(())
    }

    /// Starts and stops views to match the current definitions.
    fn follow_definitions(&self) {
        let mut set = self.running.lock();
        let definitions = self.shard.definitions();
        let is_known = set.definitions.as_ref().is_some_and(|known| Arc::ptr_eq(known, &definitions));
        if is_known || set.is_closed {
            return;
        }
        let wanted: BTreeMap<&str, Lsn> = definitions
            .of_kind(DefinitionKind::MaterializedView)
            .map(|definition| (&definition.name[..], version(definition, &definitions)))
            .collect();
        let is_wanted = |name: &str, running: &Running| wanted.get(name) == Some(&running.version);
        let gone: Vec<String> = set
            .views
            .iter()
            .filter(|(name, running)| !is_wanted(name, running))
            .map(|(name, _)| name.clone())
            .collect();
        for name in gone {
            let ending = set.views.remove(&name).and_then(end);
            set.ending.extend(ending);
        }
        set.ending.extract_if(.., |thread| thread.is_finished()).for_each(|thread| drop(thread.join()));
        for (name, version) in wanted {
            if !set.views.contains_key(name) {
                let definition = definitions.get(name).expect("it is one of the definitions");
                let running = self.start_view(definition, version, &definitions);
                set.views.insert(name.to_owned(), running);
            }
        }
        set.definitions = Some(definitions);
    }

    /// Views can have the same version, so a name that a file name cannot represent gets a hash.
    fn state_dir(&self, name: &str, version: Lsn) -> PathBuf {
        let short = file_name(name);
        if short == name && !name.contains('-') {
            return self.dir.join(format!("{short}-{version}"));
        }
        self.dir.join(format!("{short}-{:016x}-{version}", xxhash_rust::xxh3::xxh3_64(name.as_bytes())))
    }

    fn start_view(&self, definition: &Definition, version: Lsn, definitions: &Arc<Definitions>) -> Running {
        let dir = self.state_dir(&definition.name, version);
        let id = xxhash_rust::xxh3::xxh3_64(state_name(&dir).as_bytes()).max(1);
        if let Some(reason) = self.suspension(id) {
            return self.stalled(&definition.name, version, dir, reason);
        }

        let owner = |is_planning| Owner::View { id, name: definition.name.clone(), is_planning };
        let planned = Account::open(owner(true)).run(|| -> Result<_, SqlError> {
            let view = ViewDefinition::parse(&definition.text, self.options.retain)?;
            let compiled = Compiled::plan(&view.select, visible_to(definition, definitions))?;
            let shape = compiled.shape()?;
            Ok((view, compiled, shape))
        });
        match planned {
            Ok((view, compiled, shape)) => {
                let shared = self.shared(&view, shape.schema, shape.key);
                shared.about.lock().report.fingerprint = shape.fingerprint;
                self.run(version, view, compiled, shared, dir, owner(false))
            }
            Err(error) => {
                let reason = format!("its query can't be planned: {error}; drop the view and create it again");
                self.stalled(&definition.name, version, dir, reason)
            }
        }
    }

    fn suspension(&self, id: u64) -> Option<String> {
        if !self.options.runs_views {
            return Some(
                "it is suspended, because node.run_views is false; restart without --without-views".to_owned(),
            );
        }
        let cause = self.options.suspended.get(&id)?;
        Some(format!(
            "it is suspended, because it ended the SQL process twice ({cause}); the server's log has the details. Drop \
             the view, or restart the server to try again, for example with a higher sql.process_memory_bytes_max"
        ))
    }

    /// A view that is not run. Its state stays on disk.
    fn stalled(&self, name: &str, version: Lsn, dir: PathBuf, reason: String) -> Running {
        tracing::error!(view = %name, %reason, "view stalled");
        let view =
            ViewDefinition { name: name.to_owned(), select: String::new(), retain: self.options.retain, topic: None };
        let shared = self.shared(&view, Arc::new(Schema::empty()), None);
        shared.set_state(ViewState::Stalled { reason });
        Running { version, shared, thread: None, account: None, dir }
    }

    fn shared(&self, view: &ViewDefinition, schema: SchemaRef, key: Option<Vec<usize>>) -> Arc<Shared> {
        Arc::new(Shared {
            name: view.name.clone(),
            schema,
            key,
            topic: view.topic.as_ref().map(|(topic, _)| topic.clone()),
            kept: parking_lot::RwLock::new(None),
            rejected: Mutex::new(RejectedRecords::new(self.options.rejected_max)),
            about: Mutex::new(StatusDetails::default()),
            state: Mutex::new(ViewState::Opening),
            lsn: watch::Sender::new(Lsn(0)),
            stop: watch::Sender::new(Stop::Not),
            wants_checkpoint: false.into(),
            copies: 0.into(),
            checkpoints: watch::Sender::new(0),
            shard: self.shard.clone(),
            clock: Arc::clone(&self.options.clock),
        })
    }

    fn run(
        &self,
        version: Lsn,
        definition: ViewDefinition,
        compiled: Compiled,
        shared: Arc<Shared>,
        dir: PathBuf,
        owner: Owner,
    ) -> Running {
        // A temporary view exists only on this member.
        let other_members = self.options.other_members.clone().filter(|_| version != Lsn(0));
        let runner = Runner {
            shared: Arc::clone(&shared),
            compiled,
            definition,
            version,
            shard: self.shard.clone(),
            dir: dir.clone(),
            options: ViewOptions { other_members, ..self.options.clone() },
        };

        let (name, account) = (format!("view {}", shared.name), Account::open(owner));
        let run = account.clone().bind(move || runner.run());
        let thread = std::thread::Builder::new().name(name).stack_size(STACK_BYTES).spawn(run);
        let thread = match thread {
            Ok(thread) => Some(thread),
            Err(error) => {
                let reason = format!(
                    "cannot start a thread for the view: {error}; free system resources, then restart the server"
                );
                shared.set_state(ViewState::Stalled { reason });
                None
            }
        };
        Running { version, shared, thread, account: Some(account), dir }
    }
}

/// Stops a dropped view and removes its state, on a separate thread.
fn end(running: Running) -> Option<JoinHandle<()>> {
    running.shared.stop.send_replace(Stop::Drop);
    running.shared.set_state(ViewState::Dropped);
    running.account.inspect(|account| account.interrupt(Interruption::Ended));

    let ending = std::thread::Builder::new().name("view-end".to_owned()).spawn(move || {
        let _ = running.thread.map(JoinHandle::join);
        *running.shared.kept.write() = None;
        remove_dir(&running.dir);
    });
    ending.ok()
}

fn remove_dir(dir: &Path) {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(dir = %dir.display(), %error, "cannot remove the state of a dropped view; retrying at the next start");
        }
        _ => {}
    }
}

/// A name as part of a file's name.
fn file_name(name: &str) -> String {
    name.chars().map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' }).take(64).collect()
}
