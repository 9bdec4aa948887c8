//! `daybook log` inspects and repairs the data directory of a stopped node. It reads the files itself, so it also works
//! when the server cannot start.
//!
//! This file has the subcommands `verify`, which looks for damage, and `dump`, which prints the entries of the log with
//! their commands. `repair`, `export` and `search` are in `log/`.

mod export;
mod repair;
mod search;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use daybook_client::output::{counted, print_json, print_line};
use daybook_client::progress::{ProgressDisplay, Unit};
use daybook_client::session::Session;
use daybook_command::{Command, StreamCheck, SweepTransaction, TransactionalProducer};
use daybook_node::inspect::{self, Dumped, Said, Verified};
use daybook_types::{Lsn, ShardId};
use serde_json::{Value, json};

use super::config::TierFlags;

#[derive(Debug, Args)]
pub struct LogArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Check that a server can start and read all records, and report the first damage with file, byte and LSN.
    Verify(ReadArguments),
    /// Remove damage from the write-ahead log, the index store and the segments, and report what is lost.
    Repair(repair::RepairArguments),
    /// Print all readable records as JSON lines, even if the directory cannot be repaired.
    Export(ReadArguments),
    /// Print the log's entries: LSN, term, commands.
    Dump(DumpArguments),
    /// Find text in all files of a data directory, a backup or a bucket. Exits with 1 if it is found.
    Search(search::SearchArguments),
}

#[derive(Debug, Args)]
struct DataArgument {
    /// The data directory; it must not be in use by a server.
    #[arg(long, value_name = "DIR", default_value = "./data")]
    data: PathBuf,
}

#[derive(Debug, Args)]
struct ReadArguments {
    #[command(flatten)]
    data: DataArgument,
    #[command(flatten)]
    tier: TierFlags,
}

#[derive(Debug, Args)]
struct DumpArguments {
    #[command(flatten)]
    data: DataArgument,
    /// The shard whose log is printed.
    #[arg(long, value_name = "ID", default_value_t = 0)]
    shard: u32,
    /// Begin with the entry that has this log sequence number.
    #[arg(long, value_name = "LSN", default_value_t = 0)]
    from_lsn: u64,
    /// Stop before the entry that has this log sequence number.
    #[arg(long, value_name = "LSN")]
    before_lsn: Option<u64>,
}

pub fn run(session: &Session, arguments: &LogArguments) -> anyhow::Result<()> {
    match &arguments.action {
        Action::Verify(arguments) => verify(session, arguments),
        Action::Repair(arguments) => repair::run(session, arguments),
        Action::Export(arguments) => export::run(arguments),
        Action::Dump(arguments) => dump(session, arguments),
        Action::Search(arguments) => search::run(session, arguments),
    }
}

fn verify(session: &Session, arguments: &ReadArguments) -> anyhow::Result<()> {
    let mut progress = ProgressDisplay::new(Unit::Bytes, None);
    let verified = inspect::verify(&arguments.data.data, &arguments.tier.resolve()?, |bytes| progress.advance(bytes));
    progress.finish();
    let verified = verified?;
    if session.is_json {
        return print_json(&verified_to_json(&verified));
    }

    let range = match (verified.first_lsn, verified.last_lsn) {
        (Some(first), Some(last)) => format!("LSN {first} to {last}"),
        _ => "empty".to_owned(),
    };
    print_line(&format!(
        "log         {range}, {}",
        list(&[(verified.wal_records, "record"), (verified.wal_bytes, "byte")])
    ))?;
    if verified.wal_torn_bytes > 0 {
        print_line(&format!(
            "            {} bytes of an unfinished write at its end, which the next start removes",
            verified.wal_torn_bytes
        ))?;
    }
    let topics = list(&[(verified.topics, "topic"), (verified.partitions, "partition")]);
    print_line(&format!("checkpoint  LSN {}, {topics}", verified.checkpoint))?;
    let segments = list(&[
        (verified.segments, "file"),
        (verified.batches, "batch"),
        (verified.records, "record"),
        (verified.segment_bytes, "byte"),
        (verified.index_entries, "index entry"),
    ]);
    print_line(&format!("segments    {segments}"))?;
    if verified.events > 0 {
        print_line(&format!("streams     {}", list(&[(verified.streams, "stream"), (verified.events, "event")])))?;
    }
    for (shard, found) in &verified.data_shards {
        let sizes = list(&[(found.partitions, "partition"), (found.records, "record"), (found.segment_bytes, "byte")]);
        print_line(&format!("shard {:<5} checkpoint at LSN {}, {sizes}", shard.0, found.checkpoint))?;
    }

    let all = [&verified].into_iter().chain(verified.data_shards.iter().map(|(_, found)| found));
    let damage: Vec<_> = all.filter_map(|found| found.wal_harmless_damage.as_deref()).collect();
    match damage.is_empty() {
        true => print_line("no damage found"),
        false => print_line(&format!("{}\nnothing is lost, and the next start removes this damage", damage.join("\n"))),
    }
}

fn verified_to_json(verified: &Verified) -> Value {
    let lsn = |lsn: Option<Lsn>| lsn.map(|lsn| lsn.0);
    let mut document = json!({
        "log": {
            "records": verified.wal_records,
            "bytes": verified.wal_bytes,
            "torn_bytes": verified.wal_torn_bytes,
            "harmless_damage": verified.wal_harmless_damage,
            "first_lsn": lsn(verified.first_lsn),
            "last_lsn": lsn(verified.last_lsn),
        },
        "checkpoint_lsn": verified.checkpoint.0,
        "topics": verified.topics,
        "partitions": verified.partitions,
        "segments": verified.segments,
        "batches": verified.batches,
        "records": verified.records,
        "segment_bytes": verified.segment_bytes,
        "index_entries": verified.index_entries,
        "streams": verified.streams,
        "events": verified.events,
    });

    for (shard, found) in &verified.data_shards {
        document["data_shards"][shard.to_string()] = verified_to_json(found);
    }
    document
}

fn list(counts: &[(u64, &str)]) -> String {
    counts.iter().map(|(count, noun)| counted(*count, noun)).collect::<Vec<_>>().join(", ")
}

fn dump(session: &Session, arguments: &DumpArguments) -> anyhow::Result<()> {
    let DumpArguments { data, shard, from_lsn, before_lsn } = arguments;
    inspect::dump(&data.data, ShardId(*shard), Lsn(*from_lsn), before_lsn.map(Lsn), |entry| {
        if session.is_json {
            print_line(&to_json(&entry).to_string())
        } else {
            to_lines(&entry).iter().try_for_each(|line| print_line(line))
        }
    })
}

fn to_lines(entry: &Dumped) -> Vec<String> {
    let head = format!("lsn {} term {}", entry.lsn, entry.term);
    match &entry.what {
        Said::Blank => vec![format!("{head} begins a term")],
        Said::Members => vec![format!("{head} members")],
        Said::Commands(commands) => {
            let count = commands.commands.len();
            let mut lines = vec![format!("{head} time {} bytes {} commands {count}", commands.time, entry.bytes)];
            lines.extend(commands.commands.iter().map(|command| format!("  {}", describe(command))));
            lines
        }
    }
}

fn to_json(entry: &Dumped) -> Value {
    let (kind, time, commands) = match &entry.what {
        Said::Blank => ("blank", None, Vec::new()),
        Said::Members => ("members", None, Vec::new()),
        Said::Commands(commands) => {
            let list =
                commands.commands.iter().map(|command| json!({"name": command.name(), "text": describe(command)}));
            ("commands", Some(commands.time.0), list.collect())
        }
    };
    json!({
        "lsn": entry.lsn.0,
        "term": entry.term.0,
        "bytes": entry.bytes,
        "kind": kind,
        "time_ms": time,
        "commands": commands,
    })
}

fn describe(command: &Command) -> String {
    let name = command.name();
    match command {
        Command::AppendBatch(append) => match daybook_record::BatchHeader::read(&append.batch) {
            Ok(header) => format!(
                "{name} partition {} records {} bytes {} producer {} sequence {}",
                append.partition,
                header.record_count,
                append.batch.len(),
                header.producer_id,
                header.base_sequence
            ),
            Err(error) => format!("{name} partition {} damaged: {error}", append.partition),
        },
        Command::CreateTopic(create) => {
            format!(
                "{name} {} id {} partitions {} configs {:?}",
                create.name, create.id, create.partitions, create.configs
            )
        }
        Command::DeleteTopic(delete) => format!("{name} id {}", delete.id),
        Command::AlterTopicConfigs(alter) => format!("{name} id {} {:?}", alter.id, alter.changes),
        Command::CreatePartitions(create) => format!("{name} id {} total {}", create.id, create.total),
        Command::AllocateProducerId(_) | Command::SetDecoyKey(_) => name.to_owned(),
        Command::SyncLog(_) | Command::RequestScavenge(_) | Command::TakeDigest(_) | Command::Tick(_) => {
            name.to_owned()
        }
        Command::ClockAhead(ahead) => format!("{name} system_time_ms={}", ahead.system_time.0),
        Command::AdvanceMirror(advance) => format!("{name} {} step {}", advance.source, advance.step),
        Command::ReleaseTopics(release) => format!("{name} {}", release.source),
        Command::UpdateSink(update) => format!("{name} {} {} batches", update.sink, update.batches().len()),
        Command::AdvanceWatermark(advance) => format!("{name} {} time_us={}", advance.table, advance.time_us),
        Command::CommitOffsets(commit) => {
            let offsets: Vec<String> =
                commit.offsets.iter().map(|offset| format!("{}@{}", offset.partition, offset.offset)).collect();
            format!("{name} group {} {}", commit.group, offsets.join(" "))
        }
        Command::DeleteGroup(delete) => format!("{name} group {}", delete.group),
        Command::PutGroupMembership(put) => format!("{name} group {} {} members", put.group, put.members.len()),
        Command::DeleteGroupMembership(delete) => format!("{name} group {}", delete.group),
        Command::ExpireOffsets(expire) => {
            format!("{name} group {} {} partitions", expire.offsets.group, expire.offsets.partitions.len())
        }
        Command::DeleteOffsets(delete) => {
            format!("{name} group {} {}", delete.group, counted(delete.partitions.len() as u64, "partition"))
        }
        Command::AppendEvents(append) => {
            let stream = |check: &StreamCheck| {
                format!("{} expecting {}", String::from_utf8_lossy(&check.name).escape_default(), check.expected)
            };
            let streams: Vec<String> = append.streams.iter().map(stream).collect();
            let bytes: usize = append.batches.iter().map(|batch| batch.batch.len()).sum();
            let condition = if append.condition.is_some() { " on a condition" } else { "" };
            format!("{name} {} bytes {bytes}{condition}", streams.join(", "))
        }
        Command::IndexRecords(index) => {
            format!("{name} partition {} offsets {} to {}", index.partition, index.from, index.to)
        }
        Command::PutSubscription(put) => format!("{name} {} bytes {}", put.name, put.body.len()),
        Command::DeleteSubscription(delete) => format!("{name} {}", delete.name),
        Command::TrimPartition(trim) => {
            let to = trim.to.map_or("its end".to_owned(), |to| to.to_string());
            format!("{name} partition {} to {to}", trim.partition)
        }
        Command::CompactedTo(compacted) => format!("{name} partition {} to {}", compacted.partition, compacted.to),
        Command::ForgetAppends(forget) => format!("{name} partition {}", forget.partition),
        Command::WriteDeadLetters(write) => format!("{name} {} {}", write.put.group, write.letters.partition),
        Command::PutSharePartition(put) => {
            let state = &put.state;
            let runs = put.state.runs.len();
            format!(
                "{name} group {} {} epoch {} start {} runs {runs}",
                put.group, put.partition, state.epoch, state.start
            )
        }
        Command::DeleteShareState(delete) => {
            let partitions = delete.partitions.as_ref().map(Vec::len);
            let which = partitions.map_or("all partitions".to_owned(), |count| counted(count as u64, "partition"));
            format!("{name} group {} {which}", delete.group)
        }
        Command::AlterGroupConfigs(alter) => format!("{name} group {} {:?}", alter.group, alter.changes),
        Command::AlterConfigs(alter) => format!("{name} {} changes {}", alter.resource, alter.changes.len()),
        Command::AppendToTransaction(append) => {
            format!("{name} {} partition {} bytes {}", append.transactional_id, append.partition, append.batch.len())
        }
        Command::InitProducer(init) => format!("{name} {}", init.transactional_id),
        Command::AddToTransaction(add) => format!("{name} {}", producer(&add.producer)),
        Command::CommitOffsetsInTransaction(commit) => {
            format!("{name} {} group {}", producer(&commit.producer), commit.commit.group)
        }
        Command::EndTransaction(end) => {
            format!("{name} {} {}", producer(&end.producer), if end.commits { "commit" } else { "abort" })
        }
        Command::CreateDefinition(create) => format!("{name} {} {}", create.kind, create.name),
        Command::SetPrimaryRegion(set) => format!("{name} {}", set.region),
        Command::PutMember(put) => format!("{name} node {}, version {}", put.0.node, put.0.version),
        Command::RemoveMember(remove) => format!("{name} node {}", remove.node),
        Command::ChangeSubject(change) => format!("{name} {:?}", change.subject),
        Command::PutUser(put) => format!("{name} {:?}", put.name),
        Command::DeleteUser(delete) => format!("{name} {:?}", delete.name),
        Command::CreateRole(create) => format!("{name} {:?}", create.name),
        Command::DeleteRole(delete) => format!("{name} {:?}", delete.name),
        Command::SetLimits(set) => format!("{name} {:?} {:?}", set.name, set.values),
        Command::AlterMembers(alter) => {
            format!("{name} {:?} removes {} adds {}", alter.role, alter.remove.len(), alter.add.len())
        }
        Command::ReserveValues(reserve) => {
            format!("{name} {} {:?} count {}", reserve.definition, reserve.column, reserve.count)
        }
        Command::PutApiToken(put) => format!("{name} {}{}", put.id, if put.token.is_none() { " revoked" } else { "" }),
        Command::AlterAcls(alter) => format!("{name} removes {} creates {}", alter.remove.len(), alter.create.len()),
        Command::AppendAudit(append) => format!("{name} bytes {}", append.batch.len()),
        Command::DropDefinition(drop) => {
            format!("{name} {} {}{}", drop.kind, drop.name, if drop.cascade { " and its dependents" } else { "" })
        }
        Command::UpgradeRules(upgrade) => format!("{name} to version {}", upgrade.version),
        Command::AlterDefinition(alter) => format!("{name} {} {}", alter.kind, alter.name),
        Command::ChangeDefinitions(all) => format!("{name} changes {}", all.changes.len()),
        Command::CommitWrites(commit) => format!(
            "{name} batches {} topics created {} deleted {} truncated {}",
            commit.batches.len(),
            commit.create_topics.len(),
            commit.delete_topics.len(),
            commit.truncate_topics.len()
        ),
        Command::AdvanceSource(advance)
        | Command::AdvanceCopies(daybook_command::AdvanceCopies { step: advance, .. }) => {
            let batches = advance.batches.len();
            let events = advance.events.len();
            format!("{name} {} step {} batches {batches} events {events}", advance.source, advance.step)
        }
        Command::StageBatch(stage) => format!("{name} partition {} bytes {}", stage.partition, stage.batch.len()),
        Command::OrderBatches(order) => {
            format!(
                "{name} shard {} at {} from {} batches {}",
                order.shard,
                order.at,
                order.from.0,
                order.headers.len()
            )
        }
        Command::PlaceDecisions(placement) => {
            format!("{name} from {} decisions {}", placement.from.0, placement.decisions.len())
        }
        Command::PlanShard(plan) => {
            let nodes: Vec<_> = plan.nodes.iter().map(|node| node.0).collect();
            format!("{name} shard {} nodes {nodes:?}", plan.shard)
        }
        Command::ReportShard(report) => {
            format!("{name} shard {} term {} leader {}", report.shard, report.term, report.leader.node)
        }
        Command::Erase(erase) => format!("{name} {} with {} rules", erase.0.id, erase.0.rules.len()),
        Command::NoteDerivation(note) => format!("{name} topic {}", note.topic),
        Command::DrainMember(drain) => format!("{name} node {}", drain.node),
        Command::ExtendJob(extend) => format!("{name} job {}", extend.job),
        Command::TakeLease(take) => format!("{name} definition {} node {}", take.replaces.definition, take.holder),
        Command::RegisterColumns(register) => {
            format!("{name} id {} columns {}", register.topic, register.columns.columns.len())
        }
        Command::CheckLease(check) => format!("{name} definition {}", check.lease.definition),
        Command::HoldAdvisoryLocks(hold) => {
            format!("{name} holder {} node {} locks {}", hold.holder.id, hold.node, hold.locks.len())
        }
        Command::CheckAdvisoryLocks(check) => format!("{name} holder {}", check.holder.id),
        Command::StopJob(stop) => format!("{name} job {}", stop.job),
        Command::SetDownShards(down) => format!("{name} {:?}", Vec::from_iter(down.shards.iter().map(|shard| shard.0))),
        Command::AbandonShard(abandon) => format!("{name} shard {} successor {}", abandon.shard, abandon.successor),
        Command::RecoverShard(recover) => format!("{name} shard {} node {}", recover.shard, recover.replica.node),
        Command::PutSpreadShare(share) => format!("{name} group {} {}", share.put.group, share.put.partition),
        Command::SweepTransaction(sweep) => match sweep {
            SweepTransaction::TimedOut { producer: of, .. } => format!("{name} timed out: {}", producer(of)),
            SweepTransaction::Unused { transactional_id, .. } => format!("{name} unused: {transactional_id}"),
            SweepTransaction::Hanging { partition, producer, epoch } => {
                format!("{name} hanging: partition {partition} producer {producer} epoch {epoch}")
            }
        },
    }
}

fn producer(producer: &TransactionalProducer) -> String {
    format!("{} producer {} epoch {}", producer.transactional_id, producer.id, producer.epoch)
}
