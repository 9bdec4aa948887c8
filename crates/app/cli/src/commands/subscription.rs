//! `daybook subscription` lists and describes persistent subscriptions, and replays their parked messages, through the
//! HTTP API.
//!
//! A persistent subscription is a work queue of events for KurrentDB's clients. A message is *parked* if its consumers
//! could not process it, and a *replay* delivers it again.

use clap::{Args, Subcommand};
use daybook_client::http::{Client, Target, encoded};
use daybook_client::output::Column::{Number, Text};
use daybook_client::output::{TextTable, cell, print_fields, print_json, print_line};
use daybook_client::session::Session;
use serde_json::{Value, json};

#[derive(Debug, Args)]
pub struct SubscriptionArguments {
    #[command(subcommand)]
    command: SubscriptionCommand,
}

#[derive(Debug, Subcommand)]
enum SubscriptionCommand {
    /// List persistent subscriptions.
    List,
    /// Show the position and the consumers of a subscription.
    Describe(SubscriptionName),
    /// Deliver the parked messages of a subscription again. These are the messages that its consumers could not process.
    Replay(SubscriptionName),
}

#[derive(Debug, Args)]
struct SubscriptionName {
    /// What the subscription reads: a stream, '$all' or '$ce-CATEGORY'.
    stream: String,
    /// Name of the subscription's group.
    group: String,
}

pub fn run(session: &Session, arguments: SubscriptionArguments) -> anyhow::Result<()> {
    let client = Client::new(session)?;
    match arguments.command {
        SubscriptionCommand::List => list(session, &client),
        SubscriptionCommand::Describe(SubscriptionName { stream, group }) => {
            let state: Value = client.get(&format!("/subscriptions/{}/{}", encoded(&stream), encoded(&group)))?;
            if session.is_json { print_json(&state) } else { print_fields(&state) }
        }
        SubscriptionCommand::Replay(name) => replay(session, &client, name),
    }
}

fn replay(
    session: &Session,
    client: &Client,
    SubscriptionName { stream, group }: SubscriptionName,
) -> anyhow::Result<()> {
    client.post::<Value>(&format!("/subscriptions/{}/{}/replay", encoded(&stream), encoded(&group)), "{}")?;
    if session.is_json {
        return print_json(&json!({ "stream": stream, "group": group, "outcome": "replaying" }));
    }
    print_line(&format!("{stream}::{group}: replaying"))
}

fn list(session: &Session, client: &Client) -> anyhow::Result<()> {
    let rows: Vec<Value> = client.get_all(&Target::new("/subscriptions"))?;
    if session.is_json {
        return print_json(&rows);
    }

    let numbers = ["CHECKPOINT", "LAST", "IN FLIGHT", "RETRYING", "PARKED", "CONSUMERS"].map(Number);
    let mut table = TextTable::new(&[&[Text("STREAM"), Text("GROUP")], &numbers[..]].concat());
    for row in rows {
        let fields = ["stream", "group", "checkpoint", "last_known", "in_flight", "retrying", "parked"];
        let consumers = row["consumers"].as_array().map_or(0, Vec::len);
        table.row(fields.iter().map(|name| cell(&row[name])).chain([consumers.to_string()]));
    }
    table.print()
}
