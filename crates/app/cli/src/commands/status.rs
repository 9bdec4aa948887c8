//! `daybook status` gives an operator an overview of a server: how far consumers, views and sinks are behind, what is
//! stuck, which topics are busiest, and which data shards are down.
//!
//! It prints the first page of each list that the HTTP routes below `/distances` return. These are sorted with the
//! worst or busiest item first.
//!
//! A *reader* is anything that consumes a topic, such as a consumer group, a view or a sink. A *contract* is a
//! requirement in the configs of a topic, such as "consumers can replay one day". A *data shard* is a Raft group that
//! stores the records of some partitions.

use std::collections::BTreeMap;

use clap::Args;
use daybook_client::http::{Client, HttpError, Page, Target, encoded};
use daybook_client::output::Column::{Number, Text};
use daybook_client::output::{Column, TextTable, cell, counted, print_json, print_line};
use daybook_client::session::Session;
use daybook_distance::{ContractCheck, ContractResult, duration_text};
use daybook_node::member::{ClusterStatus, ShardRow};
use indicatif::HumanBytes;
use serde::Deserialize;
use serde_json::Value;

use crate::commands::check::print_check;

#[derive(Debug, Args)]
pub struct StatusArguments {
    /// Show the readers, partitions and most frequent keys of this topic.
    topic: Option<String>,
    /// The most rows of each list. The worst or busiest come first.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
}

/// A column, the field that it shows, and the format of a number in it.
type Field = (Column, &'static str, Option<fn(f64) -> String>);

const WRITE_RATE: Field = (Number("WRITE/S"), "write_rate", Some(decimal));
const BYTES_RATE: Field = (Number("BYTES/S"), "write_bytes_rate", Some(bytes));
const SIZE: Field = (Number("SIZE"), "bytes", Some(bytes));
const PARTITION: Field = (Number("PARTITION"), "partition", None);

const READERS: &[Field] = &[
    (Text("READER"), "name", None),
    (Text("KIND"), "kind", None),
    (Text("STATUS"), "status", None),
    (Number("LAG"), "lag_records", None),
    (Number("BYTES"), "lag_bytes", Some(bytes)),
    (Number("AGE"), "lag_seconds", Some(duration_text)),
    (Number("READ/S"), "read_rate", Some(decimal)),
    WRITE_RATE,
    (Number("CATCH UP"), "catch_up_seconds", Some(duration_text)),
    (Number("LOSS IN"), "until_loss_seconds", Some(duration_text)),
    (Number("LOST"), "lost_records", None),
    (Number("HELD"), "held_bytes", Some(bytes)),
    (Number("HELD MAX"), "held_bytes_max", Some(bytes)),
];
const TOPICS: &[Field] =
    &[(Text("TOPIC"), "name", None), SIZE, WRITE_RATE, BYTES_RATE, (Number("SKEW"), "skew", Some(decimal))];
const PARTITIONS: &[Field] =
    &[PARTITION, SIZE, WRITE_RATE, BYTES_RATE, (Number("OLDEST"), "oldest_seconds", Some(duration_text))];
const KEYS: &[Field] = &[(Text("KEY"), "key", None), PARTITION, (Number("SHARE"), "share", Some(percent)), WRITE_RATE];

pub fn run(session: &Session, arguments: &StatusArguments) -> anyhow::Result<()> {
    let client = Client::new(session)?;
    let mut lists = read_lists(&client, arguments)?;
    let down = down_shards(&client)?;
    if !down.is_empty() {
        let items = down.iter().map(serde_json::to_value).collect::<Result<_, _>>()?;
        lists.insert("down_shards", Page { items, total: down.len() });
    }
    if session.is_json {
        return print_json(&lists);
    }

    for (name, fields) in [("readers", READERS), ("topics", TOPICS), ("partitions", PARTITIONS), ("keys", KEYS)] {
        lists.get(name).map_or(Ok(()), |page| print_table(name, page, fields))?;
    }
    down.iter().try_for_each(print_down_shard)?;
    let stuck = lists.get("stuck").filter(|page| down.is_empty() || !page.items.is_empty());
    stuck.map_or(Ok(()), print_stuck)?;

    for item in &lists["contracts"].items {
        let check = ContractCheck::deserialize(item)?;
        if check.result == ContractResult::Missed {
            print_check(&check)?;
        }
    }
    Ok(())
}

/// Explains why these partitions cannot be read.
pub fn leaderless_text(partitions: &[i32]) -> String {
    let list = Vec::from_iter(partitions.iter().map(i32::to_string)).join(", ");
    format!("no leader: partition {list}; `daybook status` names the data shards that are down")
}

/// Empty for a user who may not describe the cluster.
fn down_shards(client: &Client) -> Result<Vec<ShardRow>, HttpError> {
    let mut shards = match client.get::<ClusterStatus>("/cluster") {
        Err(HttpError::Problem { status: 403, .. }) => Vec::new(),
        status => status?.shards,
    };
    shards.retain(|shard| shard.leader.is_none() && !shard.abandoned);
    Ok(shards)
}

fn print_down_shard(shard: &ShardRow) -> anyhow::Result<()> {
    let cause = shard.problem.as_deref().unwrap_or("it has no leader");
    let partitions = counted(shard.partitions.into(), "partition");
    print_line(&format!("{:<8} data shard {} takes no writes for its {partitions}: {cause}", "down", shard.id))?;
    let fix = "start a majority of the replicas that `daybook cluster status` lists";
    print_line(&format!("{:<8} fix: {fix}; if they are lost, run `daybook cluster recover-shard {}`", "", shard.id))
}

fn read_lists(client: &Client, arguments: &StatusArguments) -> Result<BTreeMap<&'static str, Page<Value>>, HttpError> {
    let topic = arguments.topic.as_deref();
    let more = if topic.is_some() { ["partitions", "keys"] } else { ["topics", "stuck"] };
    let parent = topic.map(|topic| format!("/topics/{}", encoded(topic))).unwrap_or_default();
    let more = more.map(|name| (name, Target::new(format!("/distances{parent}/{name}"))));
    let always =
        ["readers", "contracts"].map(|name| (name, Target::new(format!("/distances/{name}")).with_any("topic", topic)));

    let mut lists = BTreeMap::new();
    for (name, target) in always.into_iter().chain(more) {
        match client.get(&target.with("limit", arguments.limit).text()) {
            // Only this list needs the right to read records.
            Err(HttpError::Problem { status: 403, .. }) if name == "keys" => {}
            page => _ = lists.insert(name, page?),
        }
    }
    Ok(lists)
}

fn print_table(name: &str, page: &Page<Value>, fields: &[Field]) -> anyhow::Result<()> {
    if page.items.is_empty() {
        return print_line(&format!("no {name}"));
    }

    let mut table = TextTable::new(&Vec::from_iter(fields.iter().map(|(column, ..)| *column)));
    for item in &page.items {
        table.row(fields.iter().map(|(_, field, format)| match (format, item[field].as_f64()) {
            (Some(format), Some(number)) => format(number),
            _ => cell(&item[field]),
        }));
    }

    table.print()?;
    print_omitted(page)?;
    print_line("")
}

fn print_stuck(page: &Page<Value>) -> anyhow::Result<()> {
    if page.items.is_empty() {
        return print_line("nothing is stuck");
    }

    for item in &page.items {
        print_line(&format!("{:<8} {}: {}", "stuck", cell(&item["name"]), cell(&item["problem"])))?;
        print_line(&format!("{:<8} fix: {}", "", cell(&item["command"])))?;
    }
    print_omitted(page)
}

fn print_omitted(page: &Page<Value>) -> anyhow::Result<()> {
    match page.total.saturating_sub(page.items.len()) {
        0 => Ok(()),
        omitted => print_line(&format!("and {omitted} more; see --limit")),
    }
}

fn decimal(number: f64) -> String {
    format!("{number:.1}")
}

fn percent(fraction: f64) -> String {
    format!("{:.0}%", fraction * 100.0)
}

fn bytes(count: f64) -> String {
    HumanBytes(count as u64).to_string()
}
