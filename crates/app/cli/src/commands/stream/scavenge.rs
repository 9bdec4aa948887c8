//! `daybook stream scavenge` starts, shows or stops a *scavenge*. Deleting a stream only hides its events, and a
//! scavenge is the job of the server that removes them from the disk. By default, the command waits for its end and
//! prints its report.

use std::thread::sleep;
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use daybook_client::http::Client;
use daybook_client::output::{counted, print_json, print_line};
use daybook_client::session::Session;
use serde::{Deserialize, Serialize};

const PATH: &str = "/scavenge";
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub struct ScavengeArguments {
    /// Start the scavenge and do not wait for it to finish.
    #[arg(long)]
    no_wait: bool,
    /// Only show the progress of the running scavenge, or the result of the last one.
    #[arg(long, conflicts_with = "no_wait")]
    describe: bool,
    /// Stop the running scavenge. Completed work is kept.
    #[arg(long, conflicts_with_all = ["no_wait", "describe"])]
    stop: bool,
}

/// The status of a run. Only `state` is set if there has been no run.
#[derive(Debug, Deserialize, Serialize)]
struct Report {
    state: String,
    #[serde(flatten)]
    run: Option<Run>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Run {
    id: String,
    cause: Option<String>,
    began_ms: i64,
    ended_ms: Option<i64>,
    partitions: u64,
    partitions_done: u64,
    segments: u64,
    segments_rewritten: u64,
    segments_skipped: u64,
    events_removed: u64,
    bytes_read: u64,
    bytes_freed: u64,
    still_stored: Vec<String>,
}

pub fn run(session: &Session, client: &Client, arguments: &ScavengeArguments) -> anyhow::Result<()> {
    let mut report: Report = if arguments.describe {
        client.get(PATH)?
    } else if arguments.stop {
        client.delete(PATH)?
    } else {
        client.post(PATH, "")?
    };
    while report.state == "running" && !arguments.no_wait && !arguments.describe {
        sleep(POLL_INTERVAL);
        report = client.get(PATH)?;
    }
    if session.is_json {
        print_json(&report)?;
    } else {
        print_line(&text(&report))?;
    }
    match report.run.and_then(|run| run.cause) {
        Some(cause) if !arguments.describe => bail!("the scavenge failed: {cause}. Completed work is kept"),
        _ => Ok(()),
    }
}

fn text(report: &Report) -> String {
    let Some(run) = &report.run else { return "no scavenge since the server started".to_owned() };
    let mut text = format!(
        "scavenge {}: {}, {} removed, {} freed, {} of {} rewritten, {} of {} done",
        run.id,
        report.state,
        counted(run.events_removed, "event"),
        counted(run.bytes_freed, "byte"),
        run.segments_rewritten,
        counted(run.segments, "segment"),
        run.partitions_done,
        counted(run.partitions, "partition")
    );
    if run.segments_skipped > 0 {
        text.push_str(&format!(", {} left for the next run", counted(run.segments_skipped, "segment")));
    }
    for location in &run.still_stored {
        text.push_str(&format!("\nstill stored: {location}"));
    }
    text
}
