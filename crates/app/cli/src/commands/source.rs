//! `daybook source`: inspects and controls sources of all kinds. It sends SQL, so it works on every member.

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use daybook_client::output::{Column, counted, print_json, print_line};
use daybook_client::session::Session;
use daybook_source::quote_identifier;
use serde_json::json;

use super::sql::Client;
use super::system_rows::{literal, number, print, query, select};

#[derive(Debug, Args)]
pub struct SourceArguments {
    #[command(subcommand)]
    command: SourceCommand,
}

#[derive(Debug, Subcommand)]
enum SourceCommand {
    /// List the sources with their state, lag and error.
    List,
    /// List the tables or topics of a source, with the progress of their copy.
    Tables {
        /// Name of the source.
        name: String,
    },
    /// Stop reading, and keep the position.
    Pause {
        /// Name of the source.
        name: String,
    },
    /// Continue a paused or stopped source, or cancel a requested promotion.
    Resume {
        /// Name of the source.
        name: String,
    },
    /// Read Kafka or KurrentDB to its end, then let clients write here. Stop the writers there first.
    Promote {
        /// Name of the source.
        name: String,
        /// Do not read to the end. What has not been copied is left behind.
        #[arg(long)]
        force: bool,
    },
    /// Wait until the source has everything that its database has committed.
    Wait {
        /// Name of the source.
        name: String,
        /// Fail after this time.
        #[arg(long, value_name = "MS", default_value_t = 60_000)]
        timeout_ms: u32,
    },
}

pub fn run(session: &Session, arguments: SourceArguments) -> anyhow::Result<()> {
    let client = &mut Client::new(session)?;
    let (name, words, verb) = match arguments.command {
        SourceCommand::List => return list(session, client),
        SourceCommand::Tables { name } => return tables(session, client, &name),
        SourceCommand::Wait { name, timeout_ms } => return wait(session, client, &name, timeout_ms),
        SourceCommand::Pause { name } => (name, "PAUSE", "paused"),
        SourceCommand::Resume { name } => (name, "RESUME", "resumed"),
        SourceCommand::Promote { name, force } => (name, if force { "PROMOTE FORCE" } else { "PROMOTE" }, "promoted"),
    };

    client.execute(&format!("ALTER SOURCE {} {words}", quote_identifier(&name)), None)?;
    match session.is_json {
        true => print_json(&json!({ verb: name })),
        false => print_line(&format!("{verb} source {name}")),
    }
}

fn list(session: &Session, client: &mut Client) -> anyhow::Result<()> {
    let mut columns = Vec::from(["NAME", "KIND", "STATE"].map(Column::Text));
    columns.extend(["BEHIND_BYTES", "BEHIND_RECORDS", "BEHIND_MS"].map(Column::Number));
    columns.extend(["OWNER", "REASON", "REMEDY", "WARNINGS"].map(Column::Text));

    print(session, &columns, &select(client, &columns, "daybook.sources ORDER BY name")?)
}

fn tables(session: &Session, client: &mut Client, name: &str) -> anyhow::Result<()> {
    let found = select(client, &[Column::Text("NAME")], &format!("daybook.sources WHERE name = {}", literal(name)))?;
    ensure!(!found.is_empty(), "source \"{name}\" does not exist; `daybook source list` shows the sources");

    let mut columns = Vec::from(["SCHEMA", "TABLE", "TOPIC"].map(Column::Text));
    columns.extend(["ROWS_COPIED", "ROWS_ABOUT"].map(Column::Number));
    let from = format!("daybook.source_tables WHERE source = {} ORDER BY topic", literal(name));
    print(session, &columns, &select(client, &columns, &from)?)
}

fn wait(session: &Session, client: &mut Client, name: &str, timeout_ms: u32) -> anyhow::Result<()> {
    let statement = format!("WAIT FOR SOURCE {} TIMEOUT {timeout_ms}", quote_identifier(name));
    let columns = [Column::Number("LSN"), Column::Text("TOKEN"), Column::Number("STOPPED_TABLES")];
    let reached = query(client, &columns, &statement)?.pop().context("the server returned no result")?;

    if session.is_json {
        return print_json(&reached);
    }
    let stopped = counted(number(&reached, "stopped_tables"), "stopped table");
    print_line(&format!("source {name} has caught up at LSN {}, with {stopped}", number(&reached, "lsn")))
}
