//! Exchanges the facts that only a member itself knows, such as a full disk or how far its files are compacted. They
//! are not written to the log, so an idle cluster writes nothing, and a new leader collects them again.
//!
//! Four times a second, each follower sends its *report* to the leader of the shard (`exchange_reports`). Suppose that
//! node 3 reports a full disk, and that it has applied entry 880. The leader (`receive_report`) adds whether node 3 is
//! in sync, its lag in time, and whether the shard can do without it. It answers with the reports of all members. Each
//! member then makes them visible to the rest of its node (`publish_reports`). If node 3 is needed, the leader refuses
//! new records. Otherwise node 3 may refuse entries.
//!
//! The progress of compaction is reported, because the shard may forget an aborted transaction only when every member
//! has removed its records.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use daybook_command::{MemberId, MemberStatus, ShardStatus};
use daybook_membership::{LagHistory, RETRY_PAUSE};
use daybook_types::{Lsn, NodeId, PartitionId, Term};
use tokio::time::{Instant, sleep, timeout};

use crate::local_shard::LocalShard;
use crate::peer::wire::{CompactedPartition, Empty, Report, Reports};
use crate::peer::{MemberStream, PeerError};
use crate::report_encoding::decode;
use crate::requests::ToMember;

/// A full disk is reported at once.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// After this many, a member no longer relies on what an earlier leader has said about full disks.
const FAILED_REPORTS_MAX: u64 = 5;
/// Within this time, the members that work have answered a new leader.
const NEW_LEADER_TIME: Duration = Duration::from_secs(1);

/// The reports that this member has received as the leader of one term.
#[derive(Default)]
pub struct ReceivedReports {
    term: Term,
    began: Option<Instant>,
    /// When the leader has applied which entry. It converts the LSN of a member into its lag in time.
    history: LagHistory,
    by_node: BTreeMap<u32, Report>,
}

/// Returns the fields of a report that are not about the shard's files.
type NodeReport<'a> = &'a (dyn Fn() -> Report + Sync);

impl LocalShard {
    /// Reports to each leader in turn, until the shard stops. A single node waits here.
    pub(crate) async fn exchange_reports(&self, of_node: NodeReport<'_>) {
        let mut status = self.shard.status();
        let mut failures = 0;
        let has_leader = |status: &ShardStatus| status.leader.is_some() && self.shard.is_replicated();
        while let Ok(seen) = status.wait_for(has_leader).await.map(|status| (status.term, status.leader)) {
            let changed = async { status.wait_for(|status| (status.term, status.leader) != seen).await.is_ok() };
            tokio::select! {
                is_running = changed => if is_running { failures = 0 } else { return },
                result = self.report_to_leader(of_node) => {
                    tracing::debug!(?result, "cannot report to the leader");
                    // A new leader answers only after a majority has its entries, for which it may need this member. So
                    // after some failures, this member stops assuming that it may refuse entries because of a full
                    // disk.
                    failures += 1;
                    if failures >= FAILED_REPORTS_MAX {
                        self.follow_full_members(&[]);
                    }
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Reports to the present leader, which can be this member. Returns if the connection fails or no leader is known.
    async fn report_to_leader(&self, of_node: NodeReport<'_>) -> Result<(), PeerError> {
        let interval = self.interval(REPORT_INTERVAL);
        while self.shard.leader() == Some(self.member.id) {
            self.receive_report(Some(self.own_report(of_node)));
            sleep(interval).await;
        }

        let Some(address) = self.leader_address() else {
            self.publish_reports(&[]);
            return Ok(());
        };

        let mut stream =
            self.network.credentials().open(&address, self.shard.id(), ToMember::reports(Empty {})).await?;
        let mut status = self.shard.status();
        loop {
            let report = self.own_report(of_node);
            stream.send(&report).await?;
            self.publish_reports(&stream.receive().await?.members);
            let _ = timeout(interval, status.wait_for(|now| now.is_disk_full != report.is_disk_full)).await;
        }
    }

    /// On the leader, answers the reports of one follower, and marks it as disconnected when the connection ends.
    pub(crate) async fn answer_reports(&self, mut stream: MemberStream<Reports, Report>) -> Result<(), PeerError> {
        let mut sender = None;
        let answered = self.answer_each_report(&mut stream, &mut sender).await;

        if let Some(node) = sender {
            self.reports.lock().by_node.entry(node).and_modify(|report| report.is_disconnected = true);
            self.receive_report(None);
        }
        answered
    }

    async fn answer_each_report(
        &self,
        stream: &mut MemberStream<Reports, Report>,
        sender: &mut Option<u32>,
    ) -> Result<(), PeerError> {
        loop {
            let report = stream.receive().await?;
            *sender = Some(report.node);

            let Some(mut members) = self.receive_report(Some(report)) else { return Ok(()) };
            // Only the leader needs the progress of compaction, so it is not sent back.
            members.iter_mut().for_each(|report| report.compacted.clear());
            stream.send(&Reports { members }).await?;
        }
    }

    /// Forgets how far the members have compacted. Call before sending a snapshot, whose files can be less compacted
    /// than those that its receiver has reported.
    pub(crate) fn forget_compaction_reports(&self) {
        self.reports.lock().by_node.values_mut().for_each(|report| report.compacted.clear());
        self.receive_report(None);
    }

    /// On the leader, stores `report`, and completes and publishes the reports of all members. Returns them, or `None`
    /// if this member does not lead.
    fn receive_report(&self, report: Option<Report>) -> Option<Vec<Report>> {
        let mut received = self.reports.lock();
        let term = self.shard.leads()?.term;
        if std::mem::replace(&mut received.term, term) != term {
            received.by_node.clear();
            received.began = Some(Instant::now());
            received.history = LagHistory::continuing(&self.shard.member_reports());
        }
        let now = received.began.map_or(Duration::ZERO, |began| began.elapsed());
        received.history.note(self.shard.applied(), now);

        received.by_node.extend(report.map(|report| (report.node, report)));
        let members = self.shard.members();
        received.by_node.retain(|node, _| members.iter().any(|member| member.id.node.0 == *node));

        let lag = |id: MemberId| {
            let applied = received.by_node.get(&id.node.0).map_or(Some(0), |report| report.applied_lsn)?;
            Some(if id == self.member.id { Duration::ZERO } else { received.history.lag(id.node, Lsn(applied), now) })
        };
        let complete = |member: &MemberStatus| Report {
            node: member.id.node.0,
            in_sync: member.in_sync,
            lag_ms: lag(member.id).map(|lag| lag.as_millis() as u64),
            silent_ms: member.silent_for.unwrap_or_default().as_millis() as u64,
            ..received.by_node.get(&member.id.node.0).cloned().unwrap_or_default()
        };
        let mut reports: Vec<_> = members.iter().map(complete).collect();
        let is_new_leader = received.began.is_some_and(|began| began.elapsed() < NEW_LEADER_TIME);
        self.judge_full_members(&members, &mut reports, is_new_leader);
        self.publish_reports(&reports);
        Some(reports)
    }

    /// Acts on what `reports` say about full disks (`full_disks.rs`), and stores them for the rest of the node.
    /// `stored_offsets` says how far the views of each member have stored their input, which retention needs.
    fn publish_reports(&self, reports: &[Report]) {
        self.follow_full_members(reports);
        *self.stored_offsets.lock() =
            reports.iter().map(|report| (NodeId(report.node), report.stored_offsets.clone())).collect();
        self.shard.set_member_reports(reports.iter().map(|report| (NodeId(report.node), decode(report))).collect());
    }

    fn own_report(&self, of_node: NodeReport<'_>) -> Report {
        let status = self.shard.status().borrow().clone();
        // Report compaction only if the log is purged, so that a new member must begin with a snapshot. If it replayed
        // the whole log, it would forget aborted transactions before it had removed their records.
        let may_report_compaction =
            status.is_log_purged && status.caught_up && status.snapshot_needed.is_none() && !self.is_damaged();
        Report {
            node: self.member.id.node.0,
            is_disk_full: status.is_disk_full,
            applied_lsn: Some(self.shard.applied().0),
            compacted: if may_report_compaction { self.compacted() } else { Vec::new() },
            ..of_node()
        }
    }

    /// How far each compacted partition is compacted. Only those with aborted transactions are listed, because only
    /// they need the report.
    fn compacted(&self) -> Vec<CompactedPartition> {
        let report = |id: PartitionId| {
            let offset = self.shard.files().get(id)?.compacted_to().0;
            self.shard.log(id)?.look(|tail| !tail.aborted.is_empty()).then(|| CompactedPartition {
                topic_id: Bytes::copy_from_slice(id.topic.as_bytes()),
                index: id.index.0,
                offset,
            })
        };
        let catalog = self.shard.catalog();
        let topics = catalog.topics().filter(|topic| topic.settings.is_compacted());
        topics.flat_map(|topic| topic.partition_ids()).filter_map(report).collect()
    }
}
