//! The node's side of the connection through which the SQL process uses the shard.
//!
//! The table below declares each request with its handler: copies of the metadata, waits for changes, reads and
//! proposals. The handlers block, so they run on threads that serve nothing else.
//!
//! The *SQL process* is the node's child process that runs queries, views and sinks. The *shard* is the replicated log
//! with its state. *Definitions* are the named SQL objects, such as tables, views, sources and sinks. *Erasures* are
//! the recorded removals of personal data. A member is *outdated* if it has had no leader for so long that it must
//! refuse clients.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use daybook_catalog::{Catalog, MemberRoles};
use daybook_command::{Acknowledged, Entry, Outcome, ProposeError};
use daybook_handle::{Answer, Definitions, ProposalTerms, Query, ShardConnection, ShardHandle, SinkRequests};
use daybook_net::ipc::{Link, SharedCounters, Stream};
use daybook_state::apply::{ChangeCounters, StepsUpdate};
use daybook_state::definition::DefinitionsUpdate;
use daybook_types::{Lsn, ShardId};
use futures::future::{Either, select};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::catalog_update::CatalogUpdate;
use crate::feed::Update;

/// Limits the wake-ups that a busy log causes in both processes.
pub(crate) const WAKE_INTERVAL_MIN: Duration = Duration::from_micros(250);

daybook_net::ipc::requests! {
    /// The requests of the client. A new read belongs in the table of [`Query`], which also works within one process.
    pub(crate) enum ToShard;
    session: &Session;

    Id fn id() -> ShardId = session.shard.id();
    /// The changes since the last such request.
    Catalog fn catalog() -> CatalogUpdate = session.catalog();
    /// Encoded as in a checkpoint.
    Access fn access() -> Vec<(Bytes, Option<Bytes>)> = Vec::from_iter(session.shard.access().encode().0);
    /// The changes since the last such request.
    Definitions fn definitions() -> DefinitionsUpdate = session.definitions();
    /// The encoded erasures after the first `known` ones.
    Erasures fn erasures(known: usize) -> Vec<Bytes> =
        session.shard.erasures().iter().skip(known).map(|erasure| erasure.encode()).collect();
    SinkRequests fn sink_requests() -> Arc<SinkRequests> = Arc::clone(&session.shard.watch_sink_requests().borrow());
    Members fn members() -> Arc<MemberRoles> = session.shard.member_roles();

    /// Answers now, and after each change of the definitions, the erasures, the requests to sinks, or the users and
    /// rules. The answer says whether the member is outdated, and is also sent when that changes.
    WatchMetadata fn watch_metadata() -> bool as stream receiving () = session.watch_metadata(stream);
    /// Answers now, and after a change of a watched topic or of metadata.
    Feed fn feed() -> Update as stream receiving () = session.feed(stream);
    /// Extends the feed to the latest entry.
    StepsAfter fn steps_after(lsn: Lsn) -> StepsUpdate = session.shard.inspect_steps(|all| all.update_after(Some(lsn)));
    /// Answers once a later entry is applied.
    WaitAfter fn wait_after(lsn: Lsn) -> () = session.wait(session.shard.wait_applied(lsn.next()))?;

    Query fn query(query: Query) -> Answer = session.shard.query(query);
    /// The commands are encoded as an entry.
    Propose fn propose(entry: Bytes, terms: ProposalTerms) -> Result<Acknowledged<Vec<Outcome>>, ProposeError> = {
        let commands = Entry::decode(entry).map_err(io::Error::other)?.commands;
        session.wait(session.shard.send_proposal(commands, terms))?
    };
    ReadBarrier fn read_barrier() -> Result<Lsn, ProposeError> = session.wait(session.shard.read_barrier())?;
}

/// Makes a shard available to other processes.
#[derive(Debug)]
pub struct ShardServer {
    shard: ShardHandle,
    counters: SharedCounters,
}

/// The server's side of one link.
pub(crate) struct Session {
    shard: ShardHandle,
    counters: ChangeCounters,
    /// The topics and the definitions that the other process has.
    sent_catalog: Mutex<Arc<Catalog>>,
    sent_definitions: Mutex<Arc<Definitions>>,
    /// Signals the end of the link: its sender is dropped when the link closes.
    is_open: watch::Receiver<()>,
}

impl ShardServer {
    /// Creates the server, and makes `shard` publish its changes in shared memory. Create at most one for a shard.
    /// Fails if the system provides no shared memory.
    pub fn new(shard: ShardHandle) -> io::Result<Self> {
        let counters = SharedCounters::create(ChangeCounters::COUNT)?;
        shard.publish_changes(ChangeCounters(counters.values));
        Ok(Self { shard, counters })
    }

    /// Blocks until the other process closes `link`. On return, each of its proposals is either queued or never will be.
    pub fn serve(&self, link: Link) -> io::Result<()> {
        link.send_descriptor(&self.counters.descriptor)?;

        let (open, is_open) = watch::channel(());
        let counters = ChangeCounters(self.counters.values);
        let (sent_catalog, sent_definitions) = Default::default();
        let session = Session { shard: self.shard.clone(), counters, sent_catalog, sent_definitions, is_open };
        link.serve("shard-reads", move |request, channel| ToShard::answer(request, &session, channel), || drop(open));
        Ok(())
    }
}

impl Session {
    fn catalog(&self) -> CatalogUpdate {
        let mut sent = self.sent_catalog.lock();
        let earlier = std::mem::replace(&mut *sent, self.shard.catalog());
        CatalogUpdate::between(&earlier, &sent)
    }

    fn definitions(&self) -> DefinitionsUpdate {
        let mut sent = self.sent_definitions.lock();
        let earlier = std::mem::replace(&mut *sent, self.shard.definitions());
        sent.update_for(&earlier)
    }

    fn watch_metadata(&self, mut stream: Stream<bool, ()>) -> io::Result<()> {
        let mut access = self.shard.watch_access();
        let mut definitions = self.shard.watch_definitions();
        let mut erasures = self.shard.watch_erasures();
        let mut outdated = self.shard.watch_outdated();
        let mut requests = self.shard.watch_sink_requests();
        loop {
            stream.send(&self.shard.is_outdated())?;
            self.wait(select(
                select(pin!(access.changed()), pin!(outdated.changed())),
                select(pin!(definitions.changed()), select(pin!(erasures.changed()), pin!(requests.changed()))),
            ))?;
        }
    }

    /// Only this thread waits if the other process reads slowly. The next update then covers more entries.
    fn feed(&self, mut stream: Stream<Update, ()>) -> io::Result<()> {
        let mut wake_ups = self.shard.wake_ups();
        let mut sent = None;
        loop {
            let began = Instant::now();
            wake_ups.mark_unchanged();
            let update = Update::after(sent, &self.shard, self.counters);
            sent = Some(update.steps.to());
            stream.send(&update)?;

            self.wait(wake_ups.changed())?.map_err(io::Error::other)?;
            std::thread::sleep(WAKE_INTERVAL_MIN.saturating_sub(began.elapsed()));
        }
    }

    fn wait<T>(&self, work: impl Future<Output = T>) -> io::Result<T> {
        let mut is_open = self.is_open.clone();
        match futures::executor::block_on(select(pin!(is_open.changed()), pin!(work))) {
            Either::Left(_) => Err(io::ErrorKind::BrokenPipe.into()),
            Either::Right((result, _)) => Ok(result),
        }
    }
}
