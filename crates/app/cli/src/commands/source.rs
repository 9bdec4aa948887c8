//! `daybook source` inspects and controls *sources*, the jobs that copy a database, a Kafka cluster or an event store
//! into Daybook. Each subcommand sends SQL and prints the result, so it works on every member.

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use daybook_client::output::{Column, counted, print_json, print_line};
use daybook_client::session::Session;
use daybook_connector_statements::source::{TableName, quote_identifier};
use serde_json::Value;

use super::definitions::{self, print_outcome};
use super::sql::Client;
use super::system_rows::{Row, literal, number, print, query, select};

#[derive(Debug, Args)]
pub struct SourceArguments {
    #[command(subcommand)]
    command: SourceCommand,
}

#[derive(Debug, Subcommand)]
enum SourceCommand {
    /// List the sources with their state, lag and error.
    List,
    /// Show the definition and the state of a source.
    Describe {
        /// Name of the source.
        name: String,
    },
    /// Delete a source, with the replication slot that it has created in PostgreSQL. Its topics and tables stay.
    Delete {
        /// Name of the source.
        name: String,
    },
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
    /// Complete a move from Kafka or KurrentDB: copy the remaining records, then let clients write to the copies in
    /// Daybook. Stop the writers of the old system first.
    Promote {
        /// Name of the source.
        name: String,
        /// Do not read to the end. What has not been copied is left behind.
        #[arg(long)]
        force: bool,
    },
    /// Compare the tables with the database. Fails if differences remain.
    Verify {
        /// Name of the source.
        name: String,
        /// Only this table, as the database names it. Can be repeated.
        #[arg(long, value_name = "SCHEMA.TABLE")]
        table: Vec<String>,
        /// Also correct the differences.
        #[arg(long)]
        repair: bool,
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
        SourceCommand::Describe { name } => return describe(session, client, &name),
        SourceCommand::Delete { name } => return definitions::delete(session, client, "source", &name),
        SourceCommand::Tables { name } => return tables(session, client, &name),
        SourceCommand::Verify { name, table, repair } => return verify(session, client, &name, &table, repair),
        SourceCommand::Wait { name, timeout_ms } => return wait(session, client, &name, timeout_ms),
        SourceCommand::Pause { name } => (name, "PAUSE", "paused"),
        SourceCommand::Resume { name } => (name, "RESUME", "resumed"),
        SourceCommand::Promote { name, force } => (name, if force { "PROMOTE FORCE" } else { "PROMOTE" }, "promoted"),
    };

    client.execute(&format!("ALTER SOURCE {} {words}", quote_identifier(&name)), None)?;
    print_outcome(session, verb, "source", &name)
}

fn list(session: &Session, client: &mut Client) -> anyhow::Result<()> {
    let columns = status_columns();
    print(session, &columns, &select(client, &columns, "daybook.sources ORDER BY name")?)
}

fn describe(session: &Session, client: &mut Client, name: &str) -> anyhow::Result<()> {
    definitions::describe(session, client, "source", &quote_identifier(name), "daybook.sources", &status_columns())
}

fn status_columns() -> Vec<Column> {
    let mut columns = Vec::from(["NAME", "KIND", "STATE"].map(Column::Text));
    columns.extend(["BEHIND_BYTES", "BEHIND_RECORDS", "BEHIND_MS"].map(Column::Number));
    columns.extend(["OWNER", "REASON", "REMEDY", "WARNINGS"].map(Column::Text));

    columns
}

fn tables(session: &Session, client: &mut Client, name: &str) -> anyhow::Result<()> {
    let found = select(client, &[Column::Text("NAME")], &format!("daybook.sources WHERE name = {}", literal(name)))?;
    ensure!(!found.is_empty(), "source \"{name}\" does not exist; `daybook source list` shows the sources");

    let mut columns = Vec::from(["SCHEMA", "TABLE", "TOPIC", "STATE"].map(Column::Text));
    columns.extend(["ROWS_COPIED", "ROWS_ABOUT"].map(Column::Number));
    columns.extend(["REASON", "REMEDY"].map(Column::Text));
    let from = format!("daybook.source_tables WHERE source = {} ORDER BY topic", literal(name));
    print(session, &columns, &select(client, &columns, &from)?)
}

fn verify(session: &Session, client: &mut Client, name: &str, tables: &[String], repair: bool) -> anyhow::Result<()> {
    let mut statement = format!("VERIFY SOURCE {}", quote_identifier(name));
    for (at, table) in tables.iter().enumerate() {
        let table = TableName::parse(table).with_context(|| format!("{table} is not the name of a table"))?;
        statement += &format!("{} {table}", if at == 0 { " TABLE" } else { "," });
    }
    statement += if repair { " REPAIR" } else { "" };

    let mut columns = vec![Column::Text("TABLE")];
    columns.extend(["ROWS", "MISSING", "DIFFERENT", "EXTRA", "REPAIRED", "REJECTED"].map(Column::Number));
    columns.extend(["EXAMPLES", "PROBLEM"].map(Column::Text));
    let found = query(client, &columns, &statement)?;

    let text = |row: &Row, column: &str| row.get(column).and_then(Value::as_str).unwrap_or_default().to_owned();
    if session.is_json {
        print_json(&found)?;
    } else {
        print(session, &columns[..columns.len() - 2], &found)?;
        for row in &found {
            for line in text(row, "examples").lines().chain(text(row, "problem").lines()) {
                print_line(&format!("{}: {line}", text(row, "table")))?;
            }
        }
    }

    let sum = |column: &str| found.iter().map(|row| number(row, column)).sum::<u64>();
    let remaining = (sum("missing") + sum("different") + sum("extra")).saturating_sub(sum("repaired"));
    let next_step = if repair { "" } else { "; --repair corrects them" };
    ensure!(remaining == 0, "the tables differ from the database in {}{next_step}", counted(remaining, "row"));

    let unverified = found.iter().filter(|row| !text(row, "problem").is_empty()).count() as u64;
    ensure!(unverified == 0, "{} could not be verified", counted(unverified, "table"));
    let rejected = counted(sum("rejected"), "row");
    ensure!(sum("rejected") == 0, "the values of {rejected} do not fit their columns; see daybook.source_tables");
    Ok(())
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
