//! `daybook cluster can-stop` tells an operator or a script whether one member can be stopped now, as during a rolling
//! restart.
//!
//! The server decides: every shard (Raft group) must keep a majority of replicas that have all its data, and the member
//! must not be part of a change of voters that is in progress. Its views and its other work, such as sinks, must also
//! be able to continue on another member. The command fails with the reasons if that is not so, or with `--wait` asks
//! again until it is.

use std::io::{self, Write};
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use daybook_client::http::Client;
use daybook_client::output::{counted, print_json, print_line};
use daybook_client::session::Session;
use daybook_node::member::{CanStop, ClusterStatus};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Fails unless the member can stop. Without `node`, it asks about the member that answers.
pub(super) fn run(session: &Session, node: Option<u32>, waits: bool) -> anyhow::Result<()> {
    let client = Client::new(session)?;
    let node = match node {
        Some(node) => node,
        None => client.get::<ClusterStatus>("/cluster")?.node,
    };

    let answer = if waits { wait(&client, node)? } else { client.get(&path(node))? };
    if answer.blocked_topics > 0 {
        let topics = counted(answer.blocked_topics.into(), "topic");
        writeln!(
            io::stderr(),
            "warning: while node {node} is stopped, min.insync.replicas prevents writes to {topics}"
        )?;
    }

    let printed = match (session.is_json, answer.can_stop) {
        (true, _) => print_json(&answer),
        (false, true) => print_line(&format!("node {node} can stop")),
        (false, false) => Ok(()),
    };

    // The refusal is returned before an error of printing, because `main` treats a closed pipe as success.
    let reasons: String = answer.risks.iter().map(|risk| format!("\n  {}", risk.reason)).collect();
    ensure!(answer.can_stop, "node {node} cannot stop now; use --wait to wait until it can{reasons}");
    printed
}

/// Prints the first reason whenever it changes.
fn wait(client: &Client, node: u32) -> anyhow::Result<CanStop> {
    let mut printed = String::new();
    loop {
        let reason = match client.get::<CanStop>(&path(node)) {
            Ok(answer) => match answer.risks.first() {
                Some(risk) => risk.reason.clone(),
                None => return Ok(answer),
            },
            Err(error) if error.is_retriable() => error.to_string(),
            Err(error) => return Err(error.into()),
        };

        if reason != printed {
            writeln!(io::stderr(), "waiting: {reason}")?;
            printed = reason;
        }
        sleep(POLL_INTERVAL);
    }
}

fn path(node: u32) -> String {
    format!("/cluster/members/{node}/can-stop")
}
