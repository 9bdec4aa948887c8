//! `daybook topic` creates, lists, describes, alters and deletes topics, with the admin requests of Kafka's protocol.
//! `describe` also asks the HTTP API which SQL tables store the rows of the topic, because that protocol does not know
//! tables. `delete` asks it which views and sinks read the topic.

mod trim;

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use daybook_client::http::{Client, HttpError, encoded};
use daybook_client::leaders::wait_for_leaders;
use daybook_client::output::{Column, TextTable, counted, print_json, print_line};
use daybook_client::session::Session;
use daybook_client::values::Pair;
use daybook_kafka_client::{
    ClientError, Cluster, ConfigChange, ConfigEntry, ConfigOrigin, KafkaCode, NewTopic, OffsetQuery, TopicPartition,
    TopicView,
};
use daybook_types::NodeId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Args)]
pub struct TopicArguments {
    #[command(subcommand)]
    command: TopicCommand,
}

#[derive(Debug, Subcommand)]
enum TopicCommand {
    /// Create a topic.
    Create(CreateArguments),
    /// List topics.
    List(ListArguments),
    /// Show a topic's partitions and configs, and the tables that store its rows.
    Describe(DescribeArguments),
    /// Change configs, or add partitions.
    Alter(AlterArguments),
    /// Permanently delete the oldest records of a topic.
    Trim(trim::TrimArguments),
    /// Delete topics and their records.
    Delete(DeleteArguments),
}

#[derive(Debug, Args)]
struct CreateArguments {
    /// Names of the topics.
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Number of partitions; the server's default unless given.
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Number of replicas; the server's default unless given.
    #[arg(long, value_parser = clap::value_parser!(i16).range(1..))]
    replication: Option<i16>,
    /// Set a config of the topic; may be repeated.
    #[arg(long = "config", value_name = "KEY=VALUE")]
    configs: Vec<Pair>,
    /// Do nothing if the topic already exists.
    #[arg(long)]
    if_not_exists: bool,
}

#[derive(Debug, Args)]
struct ListArguments {
    /// Also list internal topics.
    #[arg(long)]
    internal: bool,
}

#[derive(Debug, Args)]
struct DescribeArguments {
    /// Name of the topic.
    topic: String,
    /// Also show configs that have their default value.
    #[arg(long)]
    all_configs: bool,
}

#[derive(Debug, Args)]
struct AlterArguments {
    /// Name of the topic.
    topic: String,
    /// New total number of partitions; it can only grow.
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..), required_unless_present_any = ["configs", "deletions"])]
    partitions: Option<i32>,
    /// Set a config; may be repeated.
    #[arg(long = "config", value_name = "KEY=VALUE")]
    configs: Vec<Pair>,
    /// Reset a config to its default; may be repeated.
    #[arg(long = "delete-config", value_name = "KEY")]
    deletions: Vec<String>,
}

#[derive(Debug, Args)]
struct DeleteArguments {
    /// Names of the topics.
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Do not fail if a topic does not exist.
    #[arg(long)]
    if_exists: bool,
    /// Delete a topic even if materialized views or sinks read it. They then stall.
    #[arg(long)]
    force: bool,
}

pub async fn run(session: &Session, arguments: TopicArguments) -> anyhow::Result<()> {
    let mut cluster = session.connect().await?;
    match arguments.command {
        TopicCommand::Create(arguments) => create(session, &mut cluster, arguments).await,
        TopicCommand::List(arguments) => list(session, &mut cluster, &arguments).await,
        TopicCommand::Describe(arguments) => describe(session, &mut cluster, &arguments).await,
        TopicCommand::Alter(arguments) => alter(session, &mut cluster, arguments).await,
        TopicCommand::Trim(arguments) => trim::run(session, &mut cluster, &arguments).await,
        TopicCommand::Delete(arguments) => delete(session, &mut cluster, arguments).await,
    }
}

/// The result for one topic.
#[derive(Serialize)]
struct Outcome {
    topic: String,
    outcome: &'static str,
}

fn print_outcomes(session: &Session, outcomes: &[Outcome]) -> anyhow::Result<()> {
    if session.is_json {
        return print_json(&outcomes);
    }
    outcomes.iter().try_for_each(|row| print_line(&format!("{}: {}", row.topic, row.outcome)))
}

/// Prints the completed operations, then returns the error.
fn fail_after(session: &Session, outcomes: &[Outcome], error: ClientError) -> anyhow::Result<()> {
    if !outcomes.is_empty() {
        print_outcomes(session, outcomes)?;
    }
    Err(error.into())
}

async fn create(session: &Session, cluster: &mut Cluster, arguments: CreateArguments) -> anyhow::Result<()> {
    let configs: Vec<_> = arguments.configs.into_iter().map(|pair| (pair.key, pair.value)).collect();
    let mut outcomes = Vec::new();
    for name in arguments.topics {
        let topic = NewTopic {
            name: name.clone(),
            partitions: arguments.partitions,
            replication: arguments.replication,
            configs: configs.clone(),
        };
        let outcome = match cluster.create_topic(&topic).await {
            Ok(_) => "created",
            Err(error) if arguments.if_not_exists && error.code() == Some(KafkaCode::TOPIC_ALREADY_EXISTS) => "exists",
            Err(error) => return fail_after(session, &outcomes, error),
        };
        // The next command should find a leader for every partition.
        if outcome == "created"
            && let Err(error) = wait_for_leaders(cluster, &name).await
        {
            let error = daybook_client::error_advice::causes(&error);
            crate::standard_error::write(format!("warning: some partitions of {name} take no writes yet: {error}\n"));
        }
        outcomes.push(Outcome { topic: name, outcome });
    }
    print_outcomes(session, &outcomes)
}

#[derive(Serialize)]
struct ListRow {
    topic: String,
    id: String,
    partitions: usize,
    replication: usize,
    internal: bool,
}

async fn list(session: &Session, cluster: &mut Cluster, arguments: &ListArguments) -> anyhow::Result<()> {
    let topics = cluster.all_topics().await?;
    let shown = topics.iter().filter(|topic| arguments.internal || !topic.is_internal);
    let rows: Vec<_> = shown
        .map(|topic| ListRow {
            topic: topic.name.clone(),
            id: topic.id.to_string(),
            partitions: topic.partitions.len(),
            replication: topic.partitions.first().map_or(0, |partition| partition.replicas.len()),
            internal: topic.is_internal,
        })
        .collect();
    if session.is_json {
        return print_json(&rows);
    }
    let mut table =
        TextTable::new(&[Column::Text("TOPIC"), Column::Number("PARTITIONS"), Column::Number("REPLICATION")]);
    for row in rows {
        table.row([row.topic, row.partitions.to_string(), row.replication.to_string()]);
    }
    table.print()
}

#[derive(Serialize)]
struct Description {
    topic: String,
    id: String,
    internal: bool,
    partitions: Vec<PartitionRow>,
    configs: Vec<ConfigRow>,
    /// `None` if they are not known.
    stored_tables: Option<Vec<String>>,
}

#[derive(Serialize)]
struct PartitionRow {
    partition: i32,
    leader: Option<u32>,
    replicas: Vec<u32>,
    in_sync: Vec<u32>,
    start_offset: i64,
    end_offset: i64,
}

#[derive(Serialize)]
struct ConfigRow {
    name: String,
    value: Option<String>,
    source: &'static str,
}

/// How long `describe` waits for partitions without a leader. An election takes less time.
const ELECTION_WAIT_MS: u64 = 5_000;

async fn describe(session: &Session, cluster: &mut Cluster, arguments: &DescribeArguments) -> anyhow::Result<()> {
    let topic = cluster.topic_within(&arguments.topic, &[], ELECTION_WAIT_MS).await?;
    let partitions = partition_rows(cluster, &topic).await?;
    let configs = match cluster.topic_configs(&topic.name).await {
        Err(error) if !arguments.all_configs && error.code().is_some_and(KafkaCode::is_denial) => {
            crate::standard_error::write("warning: the configs are not shown, because you lack DESCRIBE_CONFIGS\n");
            Vec::new()
        }
        configs => configs?,
    };
    // This config says that the partitions are distributed over several Raft groups. The server always reports it as a
    // default, so that tools do not copy it to other clusters, but it is worth showing.
    let is_spread = |config: &ConfigEntry| config.name == "daybook.spread" && config.value.as_deref() == Some("true");
    let is_shown = |config: &ConfigEntry| {
        arguments.all_configs || session.is_json || config.origin == ConfigOrigin::Topic || is_spread(config)
    };
    let configs = configs.into_iter().filter(is_shown).map(config_row).collect();
    let stored_tables = stored_tables(session, &topic.name);

    let description = Description {
        topic: topic.name,
        id: topic.id.to_string(),
        internal: topic.is_internal,
        partitions,
        configs,
        stored_tables,
    };
    if session.is_json { print_json(&description) } else { print_description(&description) }
}

/// The Kafka protocol does not know tables. If the HTTP port cannot be reached, this warns and the command continues.
fn stored_tables(session: &Session, topic: &str) -> Option<Vec<String>> {
    #[derive(Deserialize)]
    struct Described {
        stored_tables: Option<Vec<String>>,
    }

    let path = format!("/topics/{}", encoded(topic));
    match Client::new(session).and_then(|client| Ok(client.get::<Described>(&path)?)) {
        Ok(described) => described.stored_tables,
        Err(error) => {
            crate::standard_error::write(format!("warning: the tables of the topic are not shown: {error:#}\n"));
            None
        }
    }
}

fn print_stored_tables(tables: Option<&[String]>) -> anyhow::Result<()> {
    let Some(tables) = tables.filter(|tables| !tables.is_empty()) else { return Ok(()) };

    let names = tables.join(", ").replace(char::is_control, " ");
    print_line(&format!("\nthese tables keep a row when retention or a trim removes its record: {names}"))?;
    print_line("to remove a row, write a tombstone, or use DELETE or `daybook erase`")
}

async fn partition_rows(cluster: &mut Cluster, topic: &TopicView) -> anyhow::Result<Vec<PartitionRow>> {
    let asked = |query: OffsetQuery| -> BTreeMap<TopicPartition, OffsetQuery> {
        let led = topic.partitions.iter().filter(|p| p.is_led());
        led.map(|p| (TopicPartition::new(&topic.name, p.partition), query)).collect()
    };
    let starts = cluster.list_offsets(&asked(OffsetQuery::Earliest)).await?;
    let ends = cluster.list_offsets(&asked(OffsetQuery::Latest)).await?;
    let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    let rows = topic.partitions.iter().map(|p| {
        let partition = TopicPartition::new(&topic.name, p.partition);
        let offset = |found: &BTreeMap<TopicPartition, daybook_kafka_client::FoundOffset>| {
            found.get(&partition).and_then(|found| found.offset).map_or(-1, |offset| offset.0)
        };
        PartitionRow {
            partition: p.partition.0,
            leader: p.leader.filter(|_| p.is_led()).map(|node| node.0),
            replicas: numbers(&p.replicas),
            in_sync: numbers(&p.in_sync),
            start_offset: offset(&starts),
            end_offset: offset(&ends),
        }
    });
    Ok(rows.collect())
}

fn config_row(config: ConfigEntry) -> ConfigRow {
    let source = match config.origin {
        ConfigOrigin::Topic => "topic",
        ConfigOrigin::Broker => "broker",
        ConfigOrigin::Default => "default",
        ConfigOrigin::Unknown => "unknown",
    };
    ConfigRow { name: config.name, value: config.value, source }
}

fn print_description(description: &Description) -> anyhow::Result<()> {
    let Description { topic, id, partitions, configs, stored_tables, .. } = description;
    print_line(&format!("topic {topic}, id {id}, {}\n", counted(partitions.len() as u64, "partition")))?;
    let columns = [
        Column::Number("PARTITION"),
        Column::Number("LEADER"),
        Column::Text("REPLICAS"),
        Column::Text("IN SYNC"),
        Column::Number("START"),
        Column::Number("END"),
    ];
    let list = |nodes: &[u32]| nodes.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
    let mut table = TextTable::new(&columns);
    for row in partitions {
        table.row([
            row.partition.to_string(),
            row.leader.map_or("none".to_owned(), |leader| leader.to_string()),
            list(&row.replicas),
            list(&row.in_sync),
            row.start_offset.to_string(),
            row.end_offset.to_string(),
        ]);
    }
    table.print()?;

    let leaderless: Vec<_> = partitions.iter().filter(|row| row.leader.is_none()).map(|row| row.partition).collect();
    if !leaderless.is_empty() {
        print_line(&format!("\n{}", super::status::leaderless_text(&leaderless)))?;
    }
    print_stored_tables(stored_tables.as_deref())?;

    if configs.is_empty() {
        return Ok(());
    }
    print_line("")?;
    let mut table = TextTable::new(&[Column::Text("CONFIG"), Column::Text("VALUE"), Column::Text("SOURCE")]);
    for row in configs {
        table.row([row.name.clone(), row.value.clone().unwrap_or_default(), row.source.to_owned()]);
    }
    table.print()
}

async fn alter(session: &Session, cluster: &mut Cluster, arguments: AlterArguments) -> anyhow::Result<()> {
    let AlterArguments { topic, partitions, configs, deletions } = arguments;
    let sets = configs.into_iter().map(|pair| ConfigChange::Set { name: pair.key, value: pair.value });
    let changes: Vec<_> = sets.chain(deletions.into_iter().map(|name| ConfigChange::Delete { name })).collect();
    if !changes.is_empty() {
        cluster.alter_topic_configs(&topic, &changes).await?;
    }
    if let Some(count) = partitions {
        cluster.create_partitions(&topic, count).await?;
    }
    print_outcomes(session, &[Outcome { topic, outcome: "altered" }])
}

async fn delete(session: &Session, cluster: &mut Cluster, arguments: DeleteArguments) -> anyhow::Result<()> {
    if !arguments.force {
        let client = Client::new(session)?;
        arguments.topics.iter().try_for_each(|topic| refuse_readers(&client, topic))?;
    }

    let mut outcomes = Vec::new();
    for topic in arguments.topics {
        let outcome = match cluster.delete_topic(&topic).await {
            Ok(()) => "deleted",
            Err(error) if arguments.if_exists && error.code() == Some(KafkaCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                "does not exist"
            }
            Err(error) => return fail_after(session, &outcomes, error),
        };
        outcomes.push(Outcome { topic, outcome });
    }
    print_outcomes(session, &outcomes)
}

/// Fails if a materialized view or a sink reads the topic, or if the server cannot be asked.
fn refuse_readers(client: &Client, topic: &str) -> anyhow::Result<()> {
    #[derive(Deserialize)]
    struct Described {
        #[serde(default)]
        read_by: Vec<String>,
    }

    let described = match client.get::<Described>(&format!("/topics/{}", encoded(topic))) {
        // The deletion reports a missing right or topic.
        Err(HttpError::Problem { status: 403 | 404, .. }) => return Ok(()),
        other => other.with_context(|| {
            format!("can't find out whether views or sinks read topic {topic}; add --force to delete it without asking")
        })?,
    };

    let readers = described.read_by.join(", ").replace(char::is_control, " ");
    ensure!(
        readers.is_empty(),
        "topic {topic} is read by {readers}; drop them first, or add --force to let them stall"
    );
    Ok(())
}
