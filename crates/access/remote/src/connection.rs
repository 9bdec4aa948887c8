//! The SQL process's side of its connection to the shard in the node.
//!
//! Proposals, and the reads that `feed.rs` cannot answer, are calls over a socket. But every statement also needs topics, users and
//! definitions, and a call for each would be too slow. So this side keeps copies of them, and fetches one again only
//! when its counter in shared memory has changed. Background threads wait for changes in the node, and wake the views
//! that watch them.
//!
//! The *SQL process* is the node's child process that runs queries, views and sinks. The *shard* is the replicated log
//! with its state. *Definitions* are the named SQL objects, such as tables, views, sources and sinks. *Erasures* are
//! the recorded removals of personal data. A member is *outdated* if it has had no leader for so long that it must
//! refuse clients.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Instant;

use daybook_catalog::{Catalog, MemberRoles};
use daybook_command::{Acknowledged, Command, Entry, Outcome, ProposeError};
use daybook_handle::{
    Answer, Cut, Definitions, Erasure, Erasures, ProposalTerms, Proposed, Query, ShardClient, ShardConnection,
    SinkRequests,
};
use daybook_net::ipc::{Call, Link, SharedCounters, Stream};
use daybook_state::access::AccessState;
use daybook_state::apply::{ChangeCounters, Metadata};
use daybook_types::{Lsn, ShardId, TimestampMs, TopicId};
use daybook_world::{RealClock, spawn_detached};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::call_limit::CallLimit;
use crate::feed::{Recent, Update};
use crate::node_clock::NodeClock;
use crate::server::{ToShard, WAKE_INTERVAL_MIN};
use crate::shared_barriers::SharedBarriers;

#[derive(Debug)]
struct Connection {
    link: Arc<Link>,
    reads: CallLimit,
    /// Proposals and read barriers can wait for a leader. They have their own limit, so that reads continue meanwhile.
    proposals: Arc<CallLimit>,
    barriers: SharedBarriers,
    lost: fn(io::Error) -> !,
    runtime: Handle,
    id: ShardId,
    counters: ChangeCounters,
    catalog: Copied<Catalog>,
    access: Copied<AccessState>,
    definitions: Copied<Definitions>,
    erasures: Copied<Erasures>,
    sink_requests: Copied<SinkRequests>,
    members: Copied<MemberRoles>,
    recent: Mutex<Recent>,
    record_clock: NodeClock<RealClock>,
    is_outdated: AtomicBool,
    applied: watch::Sender<Lsn>,
    /// The applied LSN after the last change of a watched topic.
    topics: watch::Sender<Lsn>,
    /// Signals that `applied` has a new receiver.
    is_watched: mpsc::SyncSender<()>,
}

#[derive(Debug, Default)]
struct Copied<T> {
    version: Mutex<Option<u64>>,
    value: watch::Sender<Arc<T>>,
}

/// Connects to the [`crate::ShardServer`] at the other end of `link`, for the rest of the process's life. Proposals
/// wait on the blocking threads of `runtime`. Most reads cannot report an error. If the link fails, they call `lost`,
/// which must end the process.
pub fn connect(link: Link, runtime: Handle, lost: fn(io::Error) -> !) -> io::Result<ShardClient> {
    let counters = ChangeCounters(SharedCounters::open(link.receive_descriptor()?)?.values);
    let id = link.call(ToShard::id())?;
    let mut changes = link.open(ToShard::watch_metadata())?;
    let is_outdated = AtomicBool::new(changes.receive()?);
    let (is_watched, watchers) = mpsc::sync_channel(1);
    let mut feed = link.open(ToShard::feed())?;
    let recent = Mutex::new(Recent::new(counters, feed.receive()?));
    let (catalog, access, definitions, erasures, sink_requests, members, applied, topics) = Default::default();
    let link = Arc::new(link);
    let proposals = Arc::new(CallLimit::new());
    let barriers = {
        let link = Arc::clone(&link);
        let limit = Arc::clone(&proposals);
        SharedBarriers::start(runtime.clone(), move || call_within(&limit, &link, ToShard::read_barrier()))?
    };
    let connection = Connection {
        link,
        reads: CallLimit::new(),
        proposals,
        barriers,
        lost,
        runtime,
        id,
        counters,
        catalog,
        access,
        definitions,
        erasures,
        sink_requests,
        members,
        recent,
        record_clock: NodeClock::new(RealClock),
        is_outdated,
        applied,
        topics,
        is_watched,
    };
    let connection = Arc::new(connection);

    let for_metadata = Arc::clone(&connection);
    let for_applied = Arc::clone(&connection);
    spawn_detached("shard-metadata", move || {
        for_metadata.follow_metadata(changes).unwrap_or_else(|error| lost(error))
    })?;
    spawn_detached("shard-applied", move || watchers.iter().for_each(|()| for_applied.follow_applied()))?;

    let for_feed = Arc::clone(&connection);
    spawn_detached("shard-feed", move || for_feed.follow_feed(feed).unwrap_or_else(|error| lost(error)))?;
    Ok(ShardClient::new(connection))
}

impl Connection {
    fn follow_metadata(&self, mut changes: Stream<(), bool>) -> io::Result<()> {
        loop {
            self.access();
            self.definitions();
            self.erasures();
            self.watch_sink_requests();
            self.is_outdated.store(changes.receive()?, Ordering::Relaxed);
        }
    }

    fn follow_feed(&self, mut feed: Stream<(), Update>) -> io::Result<()> {
        loop {
            let update = feed.receive()?;
            self.recent.lock().add(update);
            self.topics.send_replace(self.applied());
        }
    }

    /// The cut of all partitions, after entries that the feed has not sent. The node sends only the difference.
    fn latest_cut(&self) -> Cut {
        let _permit = self.reads.acquire();
        let known = self.recent.lock().lsn();
        let steps = self.call(ToShard::steps_after(known));

        let mut recent = self.recent.lock();
        recent.add_steps(steps);
        recent.latest_cut()
    }

    /// Returns when no receiver is left, so that writes cost nothing here unless a statement waits for them.
    fn follow_applied(&self) {
        while self.applied.receiver_count() > 0 {
            let began = Instant::now();
            self.call(ToShard::wait_after(self.applied()));
            self.applied();
            std::thread::sleep(WAKE_INTERVAL_MIN.saturating_sub(began.elapsed()));
        }
    }

    /// Returns the copy, after replacing it by the result of `fetch` if it is outdated.
    fn current<T>(&self, part: Metadata, copy: &Copied<T>, fetch: impl FnOnce() -> Arc<T>) -> Arc<T> {
        let needed = Some(self.counters.version(part));
        let mut version = copy.version.lock();
        if *version < needed {
            let latest = self.counters.version(part);
            copy.value.send_replace(fetch());
            *version = Some(latest);
        }
        Arc::clone(&copy.value.borrow())
    }

    fn ask(&self, query: Query) -> Answer {
        let _permit = self.reads.acquire();
        self.call(ToShard::query(query))
    }

    fn call<A: DeserializeOwned>(&self, call: Call<ToShard, A>) -> A {
        self.link.call(call).unwrap_or_else(|error| (self.lost)(error))
    }
}

impl ShardConnection for Connection {
    fn id(&self) -> ShardId {
        self.id
    }

    fn catalog(&self) -> Arc<Catalog> {
        self.current(Metadata::Catalog, &self.catalog, || {
            let earlier = Arc::clone(&self.catalog.value.borrow());
            Arc::new(self.call(ToShard::catalog()).apply(&earlier))
        })
    }

    fn access(&self) -> Arc<AccessState> {
        self.current(Metadata::Access, &self.access, || {
            let mut access = AccessState::default();
            for (key, value) in self.call(ToShard::access()) {
                access.restore(key, value.unwrap_or_default()).expect("the same program encoded it");
            }
            Arc::new(access)
        })
    }

    fn watch_access(&self) -> watch::Receiver<Arc<AccessState>> {
        self.access();
        self.access.value.subscribe()
    }

    fn definitions(&self) -> Arc<Definitions> {
        self.current(Metadata::Definitions, &self.definitions, || {
            let mut all = Definitions::clone(&self.definitions.value.borrow());
            all.follow(self.call(ToShard::definitions()));
            Arc::new(all)
        })
    }

    fn watch_definitions(&self) -> watch::Receiver<Arc<Definitions>> {
        self.definitions();
        self.definitions.value.subscribe()
    }

    fn erasures(&self) -> Arc<Erasures> {
        self.current(Metadata::Erasures, &self.erasures, || {
            let mut all = Erasures::clone(&self.erasures.value.borrow());
            for new in self.call(ToShard::erasures(all.iter().len())) {
                all.push(Erasure::decode(new).expect("the same program encoded it"));
            }
            Arc::new(all)
        })
    }

    fn watch_erasures(&self) -> watch::Receiver<Arc<Erasures>> {
        self.erasures();
        self.erasures.value.subscribe()
    }

    fn watch_sink_requests(&self) -> watch::Receiver<Arc<SinkRequests>> {
        self.current(Metadata::SinkRequests, &self.sink_requests, || self.call(ToShard::sink_requests()));
        self.sink_requests.value.subscribe()
    }

    fn member_roles(&self) -> Arc<MemberRoles> {
        self.current(Metadata::Members, &self.members, || self.call(ToShard::members()))
    }

    /// Also wakes the watchers, because a caller often waits for a view to reach this LSN.
    fn applied(&self) -> Lsn {
        let lsn = self.counters.applied();
        if *self.applied.borrow() < lsn {
            self.applied.send_modify(|known| *known = lsn.max(*known));
        }
        lsn
    }

    fn watch_applied(&self) -> watch::Receiver<Lsn> {
        self.applied();
        let receiver = self.applied.subscribe();
        // If the queue is full, the signal is already there.
        let _ = self.is_watched.try_send(());
        receiver
    }

    fn watch_topics(&self, topics: &[TopicId]) -> watch::Receiver<Lsn> {
        self.counters.watch_only(topics);
        self.topics.subscribe()
    }

    fn may_have_changed(&self, topic: TopicId, lsn: Lsn) -> bool {
        self.counters.may_have_changed(topic, lsn)
    }

    fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Relaxed)
    }

    fn trim_count(&self) -> u64 {
        self.counters.trim_count()
    }

    fn query(&self, query: Query) -> Answer {
        if let Some(answer) = self.recent.lock().answer(&query) {
            return answer;
        }

        match query {
            Query::Cut() => Answer::Cut(self.latest_cut()),
            Query::RecordTime() => Answer::RecordTime(self.record_clock.time(|| match self.ask(query) {
                Answer::RecordTime(time) => time,
                _ => unreachable!("an answer has the variant of its query"),
            })),
            query => self.ask(query),
        }
    }

    fn send_proposal(&self, commands: Vec<Command>, terms: ProposalTerms) -> Proposed<Acknowledged<Vec<Outcome>>> {
        let entry = Entry { time: TimestampMs::NONE, commands }.encode().concat();
        let call = ToShard::propose(entry.into(), terms);
        let link = Arc::clone(&self.link);
        let limit = Arc::clone(&self.proposals);
        let answer = self.runtime.spawn_blocking(move || call_within(&limit, &link, call));
        Box::pin(async { answer.await.unwrap_or(Err(ProposeError::Unknown)) })
    }

    fn read_barrier(&self) -> Proposed<Lsn> {
        self.barriers.pass()
    }
}

/// Blocks until `limit` permits the call, and the shard has answered it.
fn call_within<A: DeserializeOwned>(
    limit: &CallLimit,
    link: &Link,
    call: Call<ToShard, Result<A, ProposeError>>,
) -> Result<A, ProposeError> {
    let _permit = limit.acquire();
    link.call(call).unwrap_or(Err(ProposeError::Unknown))
}
