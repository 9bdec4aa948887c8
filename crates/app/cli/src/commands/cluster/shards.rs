//! The subcommands of `daybook cluster` that concern *data shards*, which store the records of some partitions on three
//! members instead of on all.
//!
//! They create shards, move all replicas away from a member that is removed, and give up or recover a shard that has
//! lost its majority. The server does the work. A command sends the request, and then polls the status and prints the
//! progress. The table of shards in `daybook cluster status` is here too.
//!
//! Each data shard is a Raft group. In its `ShardRow`, `voters` are the members that have its replicas now, and
//! `wanted` are those that should have them. A member is *draining* while its replicas move away before its removal.
//! The server tracks that removal as a *job*, which an operator can cancel. A topic is *spread* if its partitions are
//! in data shards.

use std::io::{self, Write};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use daybook_client::addresses::Protocol;
use daybook_client::http::Client;
use daybook_client::output::Column::{Number, Text};
use daybook_client::output::{TextTable, counted, print_line};
use daybook_client::session::Session;
use daybook_command::REPLICAS;
use daybook_node::member::{ClusterStatus, JobRowState, ShardRow};
use indicatif::HumanBytes;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{cell, jobs};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest time between two lines of progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
const UNREACHABLE_MAX: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
struct LostOffsets {
    topic: String,
    partition: i32,
    start: i64,
    end: i64,
}

pub(super) fn create(session: &Session, count: u32) -> anyhow::Result<(String, Value)> {
    let client = Client::new(session)?;
    client.post::<Value>("/cluster/shards", &json!({ "count": count }).to_string())?;

    wait(session, &client.get("/cluster")?, |status| {
        let started = used(status).filter(|shard| shard.leader.is_some()).count();
        Ok((started < count as usize).then(|| format!("{started} of {count} data shards have started")))
    })?;

    let text = format!("the cluster has {}; new topics are spread", counted(count.into(), "data shard"));
    Ok((text, json!({ "shards": count })))
}

pub(super) fn remove_member(session: &Session, node: u32, waits: bool) -> anyhow::Result<(String, Value)> {
    let client = Client::new(session)?;
    let before: ClusterStatus = client.get("/cluster")?;
    let document = request_removal(&client, node)?;

    if !before.shards.is_empty() {
        if !waits {
            return Ok((
                format!("node {node} is removed when its replicas have moved; see `daybook cluster status`"),
                document,
            ));
        }
        wait(session, &before, |status| removal_progress(&before, status, node))?;
    }
    Ok((format!("removed node {node}"), document))
}

pub(super) fn abandon(client: &Client, id: u32, accept_loss: bool) -> anyhow::Result<(String, Value)> {
    let status: ClusterStatus = client.get("/cluster")?;
    let shard = status.shards.iter().find(|shard| shard.id == id);
    let shard =
        shard.with_context(|| format!("data shard {id} does not exist; `daybook cluster status` lists them"))?;
    // With the flag, the server decides this.
    ensure!(
        accept_loss || shard.leader.is_none(),
        "data shard {id} is not lost; to remove records, delete their topic"
    );
    ensure!(
        accept_loss,
        "nothing was changed, because all records of {} in this shard would be lost; \
         start a majority of the nodes {}; if one replica remains, keep its records with `daybook cluster recover-shard \
         {id}`; otherwise repeat with --accept-loss",
        counted(shard.partitions.into(), "partition"),
        nodes(&shard.voters)
    );

    let document: Value = client.post(&format!("/cluster/shards/{id}/abandon"), "")?;
    let lost = lost_lines(&document)?;
    Ok((format!("abandoned data shard {id}; its partitions continue at their next offsets{lost}"), document))
}

pub(super) fn recover(session: &Session, id: u32, accept_loss: bool) -> anyhow::Result<(String, Value)> {
    let client = Client::new(session)?;
    let body = json!({ "accept_loss": accept_loss }).to_string();
    let document: Value = client.post_without_timeout(&format!("/cluster/shards/{id}/recover"), &body)?;
    let node = &document["node"];
    let lost = lost_lines(&document)?;
    ensure!(
        document["started"] == true,
        "nothing was changed, because the replica on node {node} lacks records; start a member that has them, or repeat \
         with --accept-loss{lost}"
    );

    // The loss is printed first, because the wait can be interrupted.
    if !session.is_json {
        let loss = if lost.is_empty() { "; no acknowledged record is lost" } else { lost.as_str() };
        print_line(&format!("recovering data shard {id} from node {node}{loss}"))?;
    }
    wait(session, &client.get("/cluster")?, |status| {
        let shard = used(status).find(|shard| shard.id == id && shard.leader.is_none());
        Ok(shard.map(|shard| shard.problem.clone().unwrap_or_else(|| "waiting for a leader".to_owned())))
    })?;
    Ok((format!("data shard {id} takes writes again; `daybook cluster status` shows its new replicas"), document))
}

/// One line for each range of lost offsets. Each begins with a line break.
fn lost_lines(document: &Value) -> anyhow::Result<String> {
    let mut lines = String::new();
    for LostOffsets { topic, partition, start, end } in Vec::deserialize(&document["lost"])? {
        lines += &format!("\n  lost: topic {topic} partition {partition}, offsets {start} to {}", end - 1);
    }
    Ok(lines)
}

pub(super) fn print_shards(status: &ClusterStatus) -> anyhow::Result<()> {
    let mut table = TextTable::new(&[
        Number("SHARD"),
        Number("LEADER"),
        Text("REPLICAS"),
        Text("IN SYNC"),
        Number("PARTITIONS"),
        Number("SIZE"),
        Text("STATE"),
    ]);
    for shard in &status.shards {
        table.row([
            shard.id.to_string(),
            cell(shard.leader),
            nodes(&shard.voters),
            nodes(&shard.in_sync),
            shard.partitions.to_string(),
            cell(shard.bytes.map(HumanBytes)),
            state_text(status, shard),
        ]);
    }

    print_line("")?;
    table.print()?;
    status
        .draining
        .iter()
        .filter_map(|node| draining_text(status, *node))
        .try_for_each(|line| print_line(&format!("\n{line}")))
}

/// The fewest failures that a shard survives (`None` if it is down), and the id of that shard.
pub(super) fn weakest(status: &ClusterStatus) -> Option<(Option<usize>, u32)> {
    let spare = |shard: &ShardRow| shard.leader.and(shard.in_sync.len().checked_sub(shard.voters.len() / 2 + 1));
    used(status).map(|shard| (spare(shard), shard.id)).min()
}

/// Asks for the removal. The server retries for some seconds while it lacks a leader or a majority, so this says why
/// nothing has happened yet.
fn request_removal(client: &Client, node: u32) -> anyhow::Result<Value> {
    let (done, is_done) = mpsc::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            if is_done.recv_timeout(REPORT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let text = format!("waiting for a leader, and for a majority of the voters without node {node}\n");
                crate::standard_error::write(&text);
            }
        });

        let answer = client.delete(&format!("/cluster/members/{node}"));
        drop(done);
        Ok(answer?)
    })
}

/// What the removal of `node` still has to do, or `None` when it is done. Fails if its job was stopped.
fn removal_progress(before: &ClusterStatus, status: &ClusterStatus, node: u32) -> anyhow::Result<Option<String>> {
    let Some(text) = draining_text(status, node) else { return Ok(None) };

    // The member that answers may not know the new job yet, and then shows an earlier attempt.
    let earlier = jobs::removal(&before.jobs, node).filter(|job| job.state != JobRowState::Running).map(|job| job.id);
    let Some(job) = jobs::removal(&status.jobs, node).filter(|job| Some(job.id) > earlier) else {
        return Ok(Some(text));
    };

    match job.state {
        JobRowState::Canceled => bail!("node {node} remains a member, because job {} was canceled", job.id),
        JobRowState::Overdue => bail!(
            "node {node} remains a member, because job {} made no progress for cluster.job_timeout_ms; `daybook cluster \
             status` and `daybook cluster jobs` show the cause",
            job.id
        ),
        _ => Ok(Some(format!("job {}: {text}", job.id))),
    }
}

/// Names the shards that have no leader.
pub(super) fn down_text(status: &ClusterStatus) -> String {
    let down: Vec<_> = used(status).filter(|shard| shard.leader.is_none()).map(|shard| shard.id).collect();
    match down[..] {
        [shard] => format!("data shard {shard} takes no writes"),
        _ => format!("the data shards {} take no writes", nodes(&down)),
    }
}

/// Polls until `remaining` returns `None`. The member that the user has named may be the one that leaves, so the others in `known`
/// are asked if it does not answer.
pub(super) fn wait(
    session: &Session,
    known: &ClusterStatus,
    remaining: impl Fn(&ClusterStatus) -> anyhow::Result<Option<String>>,
) -> anyhow::Result<()> {
    let scheme = if session.address(Protocol::Http)?.starts_with("https://") { "https://" } else { "" };
    let mut clients = vec![Client::new(session)?];
    for address in known.members.iter().filter_map(|member| member.http.as_ref()) {
        clients.push(Client::at(session, &format!("{scheme}{address}"))?);
    }

    let mut answered = Instant::now();
    let mut reported = (Instant::now(), String::new());
    loop {
        match clients[0].get("/cluster").map(|status| remaining(&status)) {
            Ok(text) => {
                let Some(text) = text? else { return Ok(()) };
                answered = Instant::now();
                if text != reported.1 && reported.0.elapsed() >= REPORT_INTERVAL {
                    writeln!(io::stderr(), "{text}")?;
                    reported = (answered, text);
                }
            }
            Err(_) if answered.elapsed() < UNREACHABLE_MAX => clients.rotate_left(1),
            Err(error) => return Err(error).context("the change continues; follow it with `daybook cluster status`"),
        }
        sleep(POLL_INTERVAL);
    }
}

/// `None` if the node is no longer a member.
fn draining_text(status: &ClusterStatus, node: u32) -> Option<String> {
    status.members.iter().find(|member| member.node == node)?;

    let stored: Vec<_> =
        used(status).filter(|shard| shard.voters.contains(&node) || shard.wanted.contains(&node)).collect();
    let text = format!("node {node} is being removed, and still stores {}", counted(stored.len() as u64, "replica"));
    if status.leader.is_none() {
        return Some(format!("{text}; waiting for a majority of the voters to elect a leader"));
    }
    if let Some(down) =
        stored.iter().find(|shard| shard.leader.is_none() && 2 * shard.in_sync.len() <= shard.voters.len())
    {
        return Some(format!("{text}; shard {} waits for a majority of the nodes {}", down.id, nodes(&down.voters)));
    }
    if !stored.is_empty()
        && stored.iter().all(|shard| !shard.moving)
        && let Some(other) = status.members.iter().find(|member| member.node != node && member.problem.is_some())
    {
        return Some(format!("{text}; node {} is not ready to take one: start it, or add a member", other.node));
    }

    Some(match stored.iter().filter(|shard| shard.moving || shard.problem.is_some()).max_by_key(|shard| shard.moving) {
        Some(shard) => format!("{text}; shard {}: {}", shard.id, state_text(status, shard)),
        None => text,
    })
}

fn state_text(status: &ClusterStatus, shard: &ShardRow) -> String {
    let moving = shard.moving.then(|| match shard.bytes.filter(|_| shard.copied_bytes > 0) {
        Some(bytes) => format!(
            "moving to {}, {} of {} copied",
            nodes(&shard.wanted),
            HumanBytes(shard.copied_bytes.min(bytes)),
            HumanBytes(bytes)
        ),
        None => format!("moving to {}", nodes(&shard.wanted)),
    });

    match (shard.problem.clone(), moving) {
        _ if shard.abandoned => "abandoned".to_owned(),
        (Some(problem), Some(moving)) => format!("{problem}; {moving}"),
        (None, None)
            if shard.voters.len() < REPLICAS && possible_voters(status) >= REPLICAS + status.draining.len() =>
        {
            format!("{} of {REPLICAS} replicas; waiting for more", shard.voters.len())
        }
        (None, None) if shard.leader.is_none() => "changing its leader".to_owned(),
        (problem, moving) => problem.or(moving).unwrap_or_else(|| "ready".to_owned()),
    }
}

fn used(status: &ClusterStatus) -> impl Iterator<Item = &ShardRow> {
    status.shards.iter().filter(|shard| !shard.abandoned)
}

pub(super) fn nodes(nodes: &[u32]) -> String {
    cell(nodes.iter().map(u32::to_string).reduce(|list, node| format!("{list},{node}")))
}

fn possible_voters(status: &ClusterStatus) -> usize {
    status.members.iter().filter(|member| member.role.votes() || member.role == super::MemberRole::Learner).count()
}
