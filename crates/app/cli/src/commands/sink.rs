//! `daybook sink` inspects and repairs *sinks*, the jobs that send tables and views to other systems. A *parked* row is
//! one that the target has refused, and that the sink has set aside. Each subcommand is one SQL statement, so it works
//! on every member.
//!
//! A *token* is a short text, such as `0:1042`, that the server returns for a write, and that identifies it.

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use daybook_client::output::{Column, counted, print_json, print_line};
use daybook_client::session::Session;
use daybook_connector_statements::source::quote_identifier;
use serde_json::{Value, json};

use super::definitions::{self, print_outcome};
use super::sql::Client;
use super::system_rows::{literal, number, print, query, select};

#[derive(Debug, Args)]
pub struct SinkArguments {
    #[command(subcommand)]
    command: SinkCommand,
}

#[derive(Debug, Subcommand)]
enum SinkCommand {
    /// List the sinks with their state, position, lag and last error.
    List,
    /// Show the definition and the state of a sink.
    Describe {
        /// Name of the sink.
        name: String,
    },
    /// Delete a sink. The rows that it has written stay in its target.
    Delete {
        /// Name of the sink.
        name: String,
    },
    /// Stop writing to the target, and keep the position.
    Pause {
        /// Name of the sink.
        name: String,
    },
    /// Continue a paused sink.
    Resume {
        /// Name of the sink.
        name: String,
    },
    /// List the parked rows: those that the target has refused, and that the sink has set aside.
    Parked {
        /// Name of the sink.
        name: String,
    },
    /// Send parked rows again.
    Retry {
        /// Name of the sink.
        name: String,
        /// Only this parked row.
        id: Option<u64>,
    },
    /// Discard parked rows. The target does not receive them.
    Skip {
        /// Name of the sink.
        name: String,
        /// The parked row.
        #[arg(required_unless_present = "all", conflicts_with = "all")]
        id: Option<u64>,
        /// All parked rows.
        #[arg(long)]
        all: bool,
    },
    /// Compare the target with the input of the sink. Fails if differences remain.
    Verify {
        /// Name of the sink.
        name: String,
        /// Also correct the target.
        #[arg(long)]
        repair: bool,
    },
    /// Wait until a write has reached the target.
    Wait {
        /// Name of the sink.
        name: String,
        /// The token that Daybook returned for the write. `sources` waits for all that the databases of sources have
        /// committed. By default, the command waits for all writes that Daybook has accepted so far.
        #[arg(long)]
        token: Option<String>,
        /// Fail after this time.
        #[arg(long, value_name = "MS", default_value_t = 60_000)]
        timeout_ms: u32,
    },
    /// Complete a move to the target: wait for all changes, advance its sequences, and pause the sink.
    Finish {
        /// Name of the sink.
        name: String,
        /// Fail if the target is not verified after this time.
        #[arg(long, value_name = "MS", default_value_t = 60_000)]
        timeout_ms: u32,
    },
}

pub fn run(session: &Session, arguments: SinkArguments) -> anyhow::Result<()> {
    let client = &mut Client::new(session)?;
    match arguments.command {
        SinkCommand::List => list(session, client),
        SinkCommand::Describe { name } => describe(session, client, &name),
        SinkCommand::Delete { name } => definitions::delete(session, client, "sink", &name),
        SinkCommand::Pause { name } => alter(session, client, &name, "PAUSE", "paused"),
        SinkCommand::Resume { name } => alter(session, client, &name, "RESUME", "resumed"),
        SinkCommand::Parked { name } => parked(session, client, &name),
        SinkCommand::Retry { name, id } => resolve(session, client, &name, ("RETRY", "retrying"), id),
        SinkCommand::Skip { name, id, all: _ } => resolve(session, client, &name, ("SKIP", "skipped"), id),
        SinkCommand::Verify { name, repair } => verify(session, client, &name, repair),
        SinkCommand::Wait { name, token, timeout_ms } => wait(session, client, &name, token.as_deref(), timeout_ms),
        SinkCommand::Finish { name, timeout_ms } => finish(session, client, &name, timeout_ms),
    }
}

fn list(session: &Session, client: &mut Client) -> anyhow::Result<()> {
    let columns = status_columns();
    print(session, &columns, &select(client, &columns, "daybook.sinks ORDER BY name")?)
}

fn describe(session: &Session, client: &mut Client, name: &str) -> anyhow::Result<()> {
    definitions::describe(session, client, "sink", &quote_identifier(name), "daybook.sinks", &status_columns())
}

fn status_columns() -> Vec<Column> {
    let mut columns = Vec::from(["NAME", "INPUT", "TARGET", "STATE"].map(Column::Text));
    columns.extend(["LSN", "LAG_MS", "ROWS_WRITTEN", "PARKED_ROWS"].map(Column::Number));
    columns.extend(["OWNER", "LAST_ERROR"].map(Column::Text));

    columns
}

fn alter(session: &Session, client: &mut Client, name: &str, keyword: &str, verb: &str) -> anyhow::Result<()> {
    client.rows(&format!("ALTER SINK {} {keyword}", quote_identifier(name)))?;
    print_outcome(session, verb, "sink", name)
}

fn parked(session: &Session, client: &mut Client, name: &str) -> anyhow::Result<()> {
    let found = select(client, &[Column::Text("NAME")], &format!("daybook.sinks WHERE name = {}", literal(name)))?;
    ensure!(!found.is_empty(), "sink \"{name}\" does not exist; `daybook sink list` shows the sinks");

    let mut columns = Vec::from(["ID", "LSN"].map(Column::Number));
    columns.extend(["PARKED_AT", "TABLE_NAME", "OPERATION", "DATA", "REASON"].map(Column::Text));
    let from = format!("daybook.parked_rows WHERE sink = {} ORDER BY id", literal(name));
    print(session, &columns, &select(client, &columns, &from)?)
}

fn resolve(
    session: &Session,
    client: &mut Client,
    name: &str,
    (keyword, verb): (&str, &str),
    id: Option<u64>,
) -> anyhow::Result<()> {
    let rows = id.map_or("ALL".to_owned(), |id| id.to_string());
    let tag = client.execute(&format!("ALTER SINK {} {keyword} {rows}", quote_identifier(name)), None)?;
    let count: u64 = tag.trim_start_matches(keyword).trim().parse().context("the server did not report a count")?;
    ensure!(
        count > 0 || id.is_none(),
        "the parked row {rows} does not exist; `daybook sink parked {name}` shows the ids"
    );

    match session.is_json {
        true => print_json(&json!({ verb: count })),
        false => print_line(&format!("{verb} {}", counted(count, "parked row"))),
    }
}

fn verify(session: &Session, client: &mut Client, name: &str, repair: bool) -> anyhow::Result<()> {
    let mut columns = Vec::from(["LSN", "ROWS", "MISSING", "DIFFERENT", "EXTRA", "REPAIRED"].map(Column::Number));
    columns.push(Column::Text("EXAMPLES"));
    let statement = format!("VERIFY SINK {}{}", quote_identifier(name), if repair { " REPAIR" } else { "" });
    let found = query(client, &columns, &statement)?.pop().context("the server returned no result")?;

    if session.is_json {
        print_json(&found)?;
    } else {
        print(session, &columns[..columns.len() - 1], std::slice::from_ref(&found))?;
        found.get("examples").and_then(Value::as_str).map_or(Ok(()), print_line)?;
    }

    let count = |column| number(&found, column);
    let remaining = (count("missing") + count("different") + count("extra")).saturating_sub(count("repaired"));
    let next_step =
        if repair { format!("see `daybook sink parked {name}`") } else { "--repair corrects it".to_owned() };
    ensure!(remaining == 0, "the target differs in {}; {next_step}", counted(remaining, "row"));
    Ok(())
}

fn finish(session: &Session, client: &mut Client, name: &str, timeout_ms: u32) -> anyhow::Result<()> {
    // Unlike `execute`, this prints the notices.
    client.rows(&format!("ALTER SINK {} FINISH TIMEOUT {timeout_ms}", quote_identifier(name)))?;
    print_outcome(session, "finished", "sink", name)
}

fn wait(
    session: &Session,
    client: &mut Client,
    name: &str,
    token: Option<&str>,
    timeout_ms: u32,
) -> anyhow::Result<()> {
    let token = token.map(|token| format!(" TOKEN {}", literal(token))).unwrap_or_default();
    let statement = format!("WAIT FOR SINK {}{token} TIMEOUT {timeout_ms}", quote_identifier(name));
    let columns = ["LSN", "PARKED_ROWS"].map(Column::Number);
    let reached = query(client, &columns, &statement)?.pop().context("the server returned no result")?;

    if session.is_json {
        return print_json(&reached);
    }
    let parked = counted(number(&reached, "parked_rows"), "parked row");
    print_line(&format!("sink {name} has reached LSN {}, with {parked}", number(&reached, "lsn")))
}
