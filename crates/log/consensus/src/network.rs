//! Sends openraft's requests to one other member: entries to append, votes, and the notice that it needs a snapshot.
//!
//! The leader does not wait for the answer to one append before it sends the next. It keeps a *window* of up to 8 MiB
//! of unacknowledged appends for each follower. If the answers are overdue, the link may only be slow, and sending the
//! entries again would make it slower. So the leader first sends a small probe behind them, and treats the appends as
//! lost only if that probe arrives.
//!
//! A snapshot is not sent here. The follower pulls a checkpoint outside of consensus.
//!
//! A *call* is one numbered exchange with the member, here a whole stream of appends. There are two *lanes*, so that
//! heartbeats do not wait behind entries. The `purge_point` is the last entry that the leader is removing from its log.
//!
//! `peers` carries the calls, and remembers the last `contact` with each member. `options.share` divides limits among
//! the shards of the process, which use the same memory and the same links. A *checkpoint* is the applied state on
//! disk, which openraft calls a snapshot.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use daybook_command::Member;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::BasicNode;
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use tokio::time::{Instant, sleep, sleep_until};

use crate::config::{LogId, Snapshot, SnapshotData, Types, Vote, member};
use crate::log_store::LogStore;
use crate::message::{Answer, Body, Purpose};
use crate::options::Lane;
use crate::peers::{CALL_REQUESTS_MAX, Call, Peers};

/// Unacknowledged bytes per follower.
const WINDOW_BYTES_MAX: usize = 8 << 20;
/// On a slower link, appends become overdue, and the leader checks whether they were lost.
const BYTES_PER_MS_MIN: usize = 1024;
/// How long an append that only reports a commit waits for one with entries to replace it. Under load, this halves the
/// number of messages.
const COMMIT_NOTICE_DELAY: Duration = Duration::from_millis(1);

pub(crate) struct Network {
    pub peers: Arc<Peers>,
    pub log: LogStore,
}

/// The sender of requests to one member.
pub(crate) struct Link {
    peers: Arc<Peers>,
    log: LogStore,
    to: Member,
    purpose: Purpose,
    /// The last appends had no answer.
    is_down: bool,
}

/// The appends of one call. An acknowledgement also covers all earlier appends.
struct Pipeline<'a, S> {
    link: &'a mut Link,
    input: stream::Fuse<S>,
    call: Call,
    sent: u64,
    window: VecDeque<Sent>,
    progress_at: Instant,
    answer_timeout: Duration,
    overdue: Option<Overdue>,
    /// An append without entries, and when it is due.
    commit_notice: Option<(Instant, AppendEntriesRequest<Types>)>,
}

/// What the leader knows about appends that are overdue.
#[derive(Clone, Copy)]
enum Overdue {
    /// At this time a probe was queued behind them.
    Probing(Instant),
    /// The probe has arrived, so the appends are no longer in transit. They count as lost at this time.
    LostAt(Instant),
}

struct Sent {
    number: u64,
    prev: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
}

type Appended = Result<AppendResult<Types>, RPCError<Types>>;

fn unreachable(cause: &'static str) -> Unreachable<Types> {
    Unreachable::new(&std::io::Error::other(cause))
}

fn no_answer() -> RPCError<Types> {
    RPCError::Unreachable(unreachable("the member does not answer"))
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Link {
        let peers = Arc::clone(&self.peers);
        let log = self.log.clone();
        Link { peers, log, to: member(target, node), purpose: Purpose::Replicate, is_down: false }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> Link {
        Link { purpose: Purpose::Heartbeat, ..self.new_client(target, node).await }
    }
}

impl NetStreamAppend<Types> for Link {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            // Entries are not read again and again for a member that is down.
            if self.is_down && self.purpose == Purpose::Replicate {
                sleep(self.peers.options.heartbeat_interval).await;
                self.ask(Body::Probe).await.ok_or_else(no_answer)?;
                self.is_down = false;
            }

            // openraft sends no heartbeat while one is unanswered, so a lost one must fail well within the lease.
            let answer_timeout =
                if self.purpose == Purpose::Heartbeat { option.hard_ttl() } else { self.peers.options.lease() };
            let call = self.peers.call(&self.to);
            let window = VecDeque::new();
            let progress_at = Instant::now();
            let pipeline = Pipeline {
                link: self,
                input: input.fuse(),
                call,
                sent: 0,
                window,
                progress_at,
                answer_timeout,
                overdue: None,
                commit_notice: None,
            };

            let results = stream::unfold(Some(pipeline), |pipeline| async move {
                let mut pipeline = pipeline?;
                let result = pipeline.next_result().await?;
                pipeline.link.is_down = result.is_err();
                let continues = matches!(result, Ok(Ok(_)));
                Some((result, continues.then_some(pipeline)))
            });
            Ok(results.boxed())
        })
    }
}

impl<S: Stream<Item = AppendEntriesRequest<Types>> + Unpin> Pipeline<'_, S> {
    async fn next_result(&mut self) -> Option<Appended> {
        while !(self.input.is_done() && self.window.is_empty()) {
            let bytes: usize = self.window.iter().map(|sent| sent.bytes).sum();
            let share = &self.link.peers.options.share;
            let has_room = bytes < share.of_memory(WINDOW_BYTES_MAX) && self.window.len() < CALL_REQUESTS_MAX;
            let may_send = !self.input.is_done() && has_room;
            // Allow time for sending the oldest append over a slow link that all shards use at once.
            let transfer_ms = self.window.front().map_or(0, |sent| sent.bytes / BYTES_PER_MS_MIN * share.shards());
            let limit = self.answer_timeout + Duration::from_millis(transfer_ms as u64);
            let deadline = match self.overdue {
                Some(Overdue::LostAt(at)) => at,
                _ => self.progress_at + limit,
            };
            let notice_at = self.commit_notice.as_ref().map(|(at, _)| *at);

            tokio::select! {
                biased;
                answer = self.call.answers.recv() => {
                    let Some(answer) = answer else { return Some(Err(no_answer())) };
                    if let Some(result) = self.take_answer(&answer) {
                        return Some(Ok(result));
                    }
                }
                request = self.input.next(), if may_send => {
                    let Some(request) = request else {
                        self.send_commit_notice();
                        continue;
                    };

                    // openraft postpones a purge for as long as a slow member reads the range. So end the stream if the
                    // member needs entries that are about to be purged. Heartbeats and the first empty append read no
                    // entries, and may pass.
                    let is_stream = self.link.purpose == Purpose::Replicate && self.sent > 0;
                    if (is_stream || !request.entries.is_empty()) && request.prev_log_id < self.link.log.purge_point() {
                        return Some(Err(RPCError::Unreachable(unreachable("the member is too far behind"))));
                    }

                    if self.may_delay(&request) {
                        self.commit_notice = Some((notice_at.unwrap_or(Instant::now() + COMMIT_NOTICE_DELAY), request));
                    } else {
                        self.commit_notice = None;
                        self.send(request);
                    }
                }
                () = sleep_until(notice_at.unwrap_or(self.progress_at)), if notice_at.is_some() => self.send_commit_notice(),
                () = sleep_until(deadline), if !self.window.is_empty() => {
                    if !self.may_be_in_transit() {
                        return Some(Err(no_answer()));
                    }
                    self.probe_behind_appends();
                }
            }
        }
        None
    }

    /// Whether to keep waiting for overdue appends. If they were sent again over a slow link, the copies would queue behind
    /// the originals, and the member would never make progress.
    fn may_be_in_transit(&self) -> bool {
        let Link { peers, to, log, purpose, .. } = &*self.link;
        let answers = peers.contact(to.id.to_u64()).heard_at.is_some_and(|at| at.elapsed() < self.answer_timeout);
        let delays_purge = self.window.front().is_some_and(|sent| sent.prev < log.purge_point());
        let is_lost = matches!(self.overdue, Some(Overdue::LostAt(_)));
        *purpose == Purpose::Replicate && answers && !delays_purge && !is_lost
    }

    fn probe_behind_appends(&mut self) {
        self.call.send(Lane::Log, Body::Probe);
        self.progress_at = Instant::now();
        self.overdue.get_or_insert(Overdue::Probing(self.progress_at));
    }

    /// Whether `request` only reports a commit, and may wait for the next append. The first append of a call may not,
    /// because it finds the end of the member's log or is a heartbeat. Nor may one for a member that has recently
    /// forwarded commands, because its clients wait for that commit.
    fn may_delay(&self, request: &AppendEntriesRequest<Types>) -> bool {
        let Link { peers, to, .. } = &*self.link;
        let is_old = |at: Instant| at.elapsed() >= peers.options.heartbeat_interval;
        request.entries.is_empty() && self.sent > 0 && peers.contact(to.id.to_u64()).forwarded_at.is_none_or(is_old)
    }

    fn send_commit_notice(&mut self) {
        if let Some((_, request)) = self.commit_notice.take() {
            self.send(request);
        }
    }

    fn send(&mut self, request: AppendEntriesRequest<Types>) {
        if self.window.is_empty() {
            self.progress_at = Instant::now();
        }
        self.sent += 1;
        let purpose = self.link.purpose;
        let number = self.sent;
        let prev = request.prev_log_id;
        let last = request.last_log_id();
        let lane = if purpose == Purpose::Replicate { Lane::Log } else { Lane::Control };
        let bytes = self.call.send(lane, Body::Append { purpose, number, request });
        self.window.push_back(Sent { number, prev, last, bytes });
    }

    /// Returns `None` for an answer that is out of date.
    fn take_answer(&mut self, answer: &Answer) -> Option<AppendResult<Types>> {
        let find = |number| self.window.iter().find(|sent| sent.number == number);
        match *answer {
            Answer::Appended { number } => {
                let last = find(number)?.last;
                self.window.retain(|sent| sent.number > number);
                self.progress_at = Instant::now();
                self.overdue = None;
                Some(Ok(last))
            }
            Answer::Probed(_) => {
                // If the probe was slow, the last append may have arrived just before it, and still needs its fsync.
                if let Some(Overdue::Probing(since)) = self.overdue {
                    self.overdue = Some(Overdue::LostAt(Instant::now() + since.elapsed().min(self.answer_timeout)));
                }
                None
            }
            Answer::Conflict { number } => Some(Err(AppendError::Conflict { log_id: find(number)?.prev?, hint: None })),
            Answer::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
            _ => None,
        }
    }
}

impl NetVote<Types> for Link {
    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(false, request).await.ok_or_else(no_answer)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(true, request).await.ok_or_else(no_answer)
    }
}

impl NetSnapshot<Types> for Link {
    type SnapshotData = SnapshotData;

    /// Sends no data. It repeats where the log begins, until the member has pulled a checkpoint that reaches this entry.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let prev_log_id = snapshot.meta.last_log_id;
        let reached = async {
            while prev_log_id >= self.log.purge_point() {
                let request =
                    AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: prev_log_id };
                match self.ask(Body::Append { purpose: Purpose::LogStart, number: 0, request }).await {
                    Some(Answer::Appended { .. }) => return Ok(SnapshotResponse::new(vote)),
                    Some(Answer::HigherVote(higher)) if higher > vote => return Ok(SnapshotResponse::new(higher)),
                    _ => sleep(self.peers.options.heartbeat_interval).await,
                }
            }
            Err(StreamingError::Unreachable(unreachable("the start of the log has moved")))
        };

        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            result = reached => result,
        }
    }
}

impl NetTransferLeader<Types> for Link {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        // The other voters need no notice: the successor's request for votes overrides their leases.
        if *request.to_node_id() == self.to.id.to_u64() {
            self.peers.send(&self.to, Lane::Control, 0, Body::Transfer(request));
        }
        Ok(Ok(()))
    }
}

impl NetBackoff<Types> for Link {
    /// Short, because `stream_append` and `full_snapshot` pause by themselves.
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(Duration::from_millis(1))))
    }
}

impl Link {
    async fn ask(&self, body: Body) -> Option<Answer> {
        self.peers.ask(&self.to, body, self.peers.options.election_timeout).await
    }

    async fn ask_for_vote(&self, is_pre_vote: bool, request: VoteRequest<Types>) -> Option<VoteResponse<Types>> {
        let overrides_lease = request.leadership_transfer_from.is_some();
        let Answer::Voted(response) = self.ask(Body::Vote { is_pre_vote, overrides_lease, request }).await? else {
            return None;
        };
        Some(response)
    }
}
