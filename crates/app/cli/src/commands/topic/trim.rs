//! `daybook topic trim` permanently deletes the oldest records of a topic: all of them, or those before an offset or a
//! time. It moves the start of each partition forward with Kafka's DeleteRecords request. That has no field for an
//! error message, so the command finds out the possible causes of a refusal itself.

use anyhow::{bail, ensure};
use clap::Args;
use daybook_client::output::{Column, TextTable, print_json, print_line};
use daybook_client::positions::{self, Start};
use daybook_client::session::Session;
use daybook_client::values;
use daybook_kafka_client::{Cluster, KafkaCode};
use daybook_types::{Offset, PartitionIndex, TimestampMs};
use serde_json::json;

const POLICY_VIOLATION: KafkaCode = KafkaCode(44);

#[derive(Debug, Args)]
pub struct TrimArguments {
    /// Name of the topic.
    topic: String,
    /// Only this partition; may be repeated.
    #[arg(long = "partition", value_name = "PARTITION")]
    partitions: Vec<i32>,
    #[command(flatten)]
    limit: Limit,
    /// Show the new start offsets, and delete nothing.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Limit {
    /// Delete the records before this offset.
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    before: Option<i64>,
    /// Delete the records before the first one at or after this time: RFC 3339, or milliseconds since 1970.
    #[arg(long, value_name = "TIME", value_parser = values::timestamp)]
    before_time: Option<TimestampMs>,
    /// Delete all records.
    #[arg(long)]
    all: bool,
}

pub async fn run(session: &Session, cluster: &mut Cluster, arguments: &TrimArguments) -> anyhow::Result<()> {
    let TrimArguments { topic, partitions, limit, dry_run } = arguments;
    let wanted: Vec<_> = partitions.iter().copied().map(PartitionIndex).collect();
    let partitions = positions::select(cluster, topic, &wanted).await?;

    let start = limit.before.map(|offset| Start::At(Offset(offset))).or(limit.before_time.map(Start::Time));
    let from = positions::find(cluster, &partitions, &Start::Beginning).await?;
    let to = positions::find(cluster, &partitions, &start.unwrap_or(Start::End)).await?;
    for (topic_partition, offset) in &to {
        let index = topic_partition.partition;
        ensure!(
            limit.before <= Some(offset.0),
            "partition {index} ends at offset {offset}; use a lower offset or --all"
        );
    }

    let mut table = TextTable::new(&["PARTITION", "OLD START", "NEW START"].map(Column::Number));
    let mut rows = Vec::new();
    for ((topic_partition, to), from) in to.into_iter().zip(from.into_values()) {
        if !dry_run {
            match cluster.trim(topic, topic_partition.partition, to).await {
                // This answer has no field for a message.
                Err(error) if error.code() == Some(POLICY_VIOLATION) => {
                    bail!(explain_refusal(cluster, topic).await)
                }
                result => result?,
            }
        }
        table.row([topic_partition.partition.to_string(), from.to_string(), to.to_string()]);
        rows.push(json!({ "partition": topic_partition.partition.0, "from": from.0, "to": to.0 }));
    }

    if session.is_json {
        return print_json(&json!({ "topic": topic, "trimmed": !dry_run, "partitions": rows }));
    }
    table.print()?;
    // Name the SQL tables that store rows from the records of this topic.
    super::print_stored_tables(super::stored_tables(session, topic).as_deref())?;
    if *dry_run { print_line("\nnothing was deleted; omit --dry-run to delete these records") } else { Ok(()) }
}

/// Finds out which causes of `POLICY_VIOLATION` can apply. A user who may not read the configs gets all of them.
async fn explain_refusal(cluster: &mut Cluster, topic: &str) -> String {
    const POLICY: &str = "its cleanup.policy includes delete";
    // A user can *place* a table or a view on only some members. The server then refuses to delete its input, which the
    // other members would need to build it.
    const PLACEMENT: &str = "the server is not read-only, and a majority of the voters has the tables and views that \
        read the topic; find them with `daybook cluster status`, run ALTER … RESET (members), and try again when \
        daybook.placements shows them as live on the voters";

    let configs = cluster.topic_configs(topic).await.unwrap_or_default();
    let policy = configs.into_iter().find(|config| config.name == "cleanup.policy").and_then(|config| config.value);
    match policy {
        Some(policy) if policy.contains("delete") => format!("topic {topic} can be trimmed only if {PLACEMENT}"),
        Some(_) => format!("topic {topic} can be trimmed only if {POLICY}"),
        None => format!("topic {topic} can be trimmed only if {POLICY}, and if {PLACEMENT}"),
    }
}
