//! Prints the *jobs* of a cluster, for `daybook cluster jobs` and `daybook cluster status`. A job is a long change that
//! the server carries out in the background: the move of a replica of a data shard to another member, or the removal of
//! a member.
//!
//! A *data shard* is a further Raft group, which stores the records of some partitions.

use std::time::{SystemTime, UNIX_EPOCH};

use daybook_client::output::Column::{Number, Text};
use daybook_client::output::{TextTable, print_json, print_line};
use daybook_client::session::Session;
use daybook_distance::duration_text;
use daybook_node::member::{JobRow, JobRowState};
use indicatif::HumanBytes;

use super::cell;

pub(super) fn list(session: &Session, jobs: &[JobRow]) -> anyhow::Result<()> {
    match jobs {
        _ if session.is_json => print_json(&jobs),
        [] => print_line("no jobs"),
        _ => print_table(jobs.iter()),
    }
}

pub(super) fn print_running(jobs: &[JobRow]) -> anyhow::Result<()> {
    let running = || jobs.iter().filter(|job| job.state == JobRowState::Running);
    if running().next().is_none() {
        return Ok(());
    }

    print_line("")?;
    print_table(running())
}

/// The newest job that removes `node`.
pub(super) fn removal(jobs: &[JobRow], node: u32) -> Option<&JobRow> {
    jobs.iter().rfind(|job| job.node == Some(node))
}

fn print_table<'a>(jobs: impl Iterator<Item = &'a JobRow>) -> anyhow::Result<()> {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64;
    let duration = |ms: i64| duration_text((ms.max(0) / 1000) as f64);

    let mut table = TextTable::new(&[
        Number("JOB"),
        Text("STATE"),
        Text("WORK"),
        Number("LEFT TO COPY"),
        Number("STARTED"),
        Number("DEADLINE"),
    ]);
    for job in jobs {
        let state = match job.state {
            JobRowState::Running => "running",
            JobRowState::Completed => "completed",
            JobRowState::Canceled => "canceled",
            JobRowState::Overdue => "overdue",
            JobRowState::Superseded => "superseded",
        };
        table.row([
            job.id.to_string(),
            state.to_owned(),
            job.description.clone(),
            cell(job.remaining_bytes.map(HumanBytes)),
            format!("{} ago", duration(now_ms.saturating_sub(job.started_at_ms))),
            cell(job.deadline_ms.map(|deadline| format!("in {}", duration(deadline.saturating_sub(now_ms))))),
        ]);
    }
    table.print()
}
