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

use bytes::Bytes;
use daybook_catalog::{DynamicConfigs, MemberRoles, TableTopics};
use daybook_command::{Acknowledged, Entry, Outcome, ProposeError};
use daybook_handle::{Answer, Definitions, ProposalTerms, Query, ShardConnection, ShardHandle};
use daybook_net::ipc::{Link, SharedCounters, Stream};
use daybook_state::apply::ChangeCounters;
use daybook_types::{Lsn, ShardId, TopicId};
use futures::future::{Either, select};
use tokio::sync::watch;

daybook_net::ipc::requests! {
    /// The requests of the client. A new read belongs in the table of [`Query`], which also works within one process.
    pub(crate) enum ToShard;
    session: &Session;

    Id fn id() -> ShardId = session.shard.id();
    /// The topics are encoded as in a checkpoint.
    Catalog fn catalog() -> (DynamicConfigs, TableTopics, Vec<(TopicId, Bytes)>) = session.catalog();
    /// Encoded as in a checkpoint.
    Access fn access() -> Vec<(Bytes, Option<Bytes>)> = Vec::from_iter(session.shard.access().encode().0);
    Definitions fn definitions() -> Arc<Definitions> = session.shard.definitions();
    /// The encoded erasures after the first `known` ones.
    Erasures fn erasures(known: usize) -> Vec<Bytes> =
        session.shard.erasures().iter().skip(known).map(|erasure| erasure.encode()).collect();
    Members fn members() -> Arc<MemberRoles> = session.shard.member_roles();

    /// Answers now, and after each change of the definitions, the erasures, or the users and rules. The answer
    /// says whether the member is outdated, and is also sent when that changes.
    WatchMetadata fn watch_metadata() -> bool as stream receiving () = session.watch_metadata(stream);
    /// Answers now, and after a change of a watched topic. The client sends `()` when it is ready for the next answer.
    WatchTopics fn watch_topics() -> () as stream receiving () = session.watch_topics(stream);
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
        let session = Session { shard: self.shard.clone(), is_open };
        link.serve("shard-reads", move |request, channel| ToShard::answer(request, &session, channel), || drop(open));
        Ok(())
    }
}

impl Session {
    fn catalog(&self) -> (DynamicConfigs, TableTopics, Vec<(TopicId, Bytes)>) {
        let catalog = self.shard.catalog();
        let topics = catalog.topics().map(|topic| (topic.id, topic.encode())).collect();
        (catalog.dynamic_configs().clone(), catalog.table_topics().clone(), topics)
    }

    fn watch_metadata(&self, mut stream: Stream<bool, ()>) -> io::Result<()> {
        let mut access = self.shard.watch_access();
        let mut definitions = self.shard.watch_definitions();
        let mut erasures = self.shard.watch_erasures();
        let mut outdated = self.shard.watch_outdated();
        loop {
            stream.send(&self.shard.is_outdated())?;
            self.wait(select(
                select(pin!(access.changed()), pin!(outdated.changed())),
                select(pin!(definitions.changed()), pin!(erasures.changed())),
            ))?;
        }
    }

    fn watch_topics(&self, mut stream: Stream<(), ()>) -> io::Result<()> {
        let mut wake_ups = self.shard.wake_ups();
        loop {
            stream.send(&())?;
            stream.receive()?;
            self.wait(wake_ups.changed())?.map_err(io::Error::other)?;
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
