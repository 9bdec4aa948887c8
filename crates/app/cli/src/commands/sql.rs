//! `daybook sql` is a SQL client like psql, so that a user needs no other program.
//!
//! It runs the statements of its arguments, of files or of standard input, or starts an interactive shell on a
//! terminal. This file has the arguments and runs one statement after another. The folder `sql/` splits the input,
//! talks to the server, and prints the results.

mod backslash_commands;
mod client;
mod interrupt;
mod parquet;
mod print;
mod shell;
mod split;
mod table;
mod terminal;

use std::io::{self, IsTerminal, Read};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use daybook_client::session::Session;
use daybook_client::sql::ServerError;

use print::{OutputFormat, Printer};
use split::Splitter;

pub use client::Client;

#[derive(Debug, Args)]
pub struct SqlArguments {
    /// Run this SQL and exit; may be repeated.
    #[arg(short = 'c', long = "command", value_name = "TEXT")]
    commands: Vec<String>,

    /// Run the statements in a file and exit; `-` is standard input; may be repeated.
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,

    /// How to write the results to standard output.
    #[arg(long, value_enum)]
    format: Option<OutputFormat>,

    /// Read as of this LSN, or this time (2026-01-31 12:00:00Z): added to every SELECT and SUBSCRIBE.
    #[arg(long, value_name = "LSN|TIME")]
    as_of: Option<String>,

    /// Token of a write that the results must include, or `sources` for all that captured databases have committed.
    #[arg(long, value_name = "TOKEN")]
    token: Option<String>,
}

/// A connection and its output settings.
pub(crate) struct SqlSession {
    client: Client,
    printer: Printer,
    /// The AS OF clause to add to read statements.
    as_of: Option<String>,
}

pub fn run(session: &Session, arguments: &SqlArguments) -> anyhow::Result<()> {
    let format = arguments.format.unwrap_or(if session.is_json { OutputFormat::Json } else { OutputFormat::Table });
    ensure!(
        format != OutputFormat::Parquet || !io::stdout().is_terminal(),
        "Parquet is a binary format; redirect the output, as in `> result.parquet`"
    );

    let client = Client::new(session)?;
    interrupt::install(client.canceller());
    let as_of = arguments.as_of.as_deref().map(as_of_clause);
    let mut work = SqlSession { client, printer: Printer::new(format), as_of };
    // With this setting, the server computes an old state of a view from its inputs if it is no longer stored.
    if work.as_of.is_some() {
        work.run_quietly("SET daybook.rebuild = on")?;
    }
    // This token identifies a write, and is not a credential. Reads of the session then wait until they can see that
    // write.
    if let Some(token) = &arguments.token {
        work.run_quietly(&format!("SET daybook.token = '{}'", token.replace('\'', "''")))?;
    }
    if arguments.commands.is_empty() && arguments.files.is_empty() {
        return match io::stdin().is_terminal() {
            true => shell::run(&mut work),
            false => work.run_script(&read(&PathBuf::from("-"))?),
        };
    }
    for text in &arguments.commands {
        work.run_script(text)?;
    }
    for path in &arguments.files {
        work.run_script(&read(path)?)?;
    }
    Ok(())
}

/// Formats a server error with its position in the statement; `None` for other errors.
pub fn explained(error: &anyhow::Error) -> Option<String> {
    error.downcast_ref::<ServerError>().map(shell::explain)
}

impl SqlSession {
    /// Runs the statements in order and stops at the first failure.
    fn run_script(&mut self, text: &str) -> anyhow::Result<()> {
        let mut splitter = Splitter::default();
        splitter.push(text);
        while let Some(statement) = splitter.next_statement() {
            self.run_statement(&statement)?;
        }
        let rest = splitter.rest();
        if rest.trim().is_empty() { Ok(()) } else { self.run_statement(&rest) }
    }

    /// A statement, or a command that begins with a backslash.
    fn run_statement(&mut self, text: &str) -> anyhow::Result<()> {
        if let Some(command) = text.trim().strip_prefix('\\') {
            return backslash_commands::run(self, command).map(drop);
        }
        let text = match &self.as_of {
            Some(clause) if reads(text) => format!("{text}\n{clause}"),
            _ => text.to_owned(),
        };
        self.client.query(&text, &mut self.printer)
    }

    /// Runs an internal statement and shows only errors.
    fn run_quietly(&mut self, text: &str) -> anyhow::Result<()> {
        self.client.query(text, &mut Printer::silent())
    }
}

fn read(path: &PathBuf) -> anyhow::Result<String> {
    if path.as_os_str() == "-" {
        let mut text = String::new();
        io::stdin().read_to_string(&mut text).context("can't read standard input")?;
        return Ok(text);
    }
    std::fs::read_to_string(path).with_context(|| format!("can't read {}", path.display()))
}

/// A number is an LSN, anything else a time.
fn as_of_clause(text: &str) -> String {
    match text.parse::<u64>() {
        Ok(lsn) => format!("AS OF LSN {lsn}"),
        Err(_) => format!("AS OF TIMESTAMP '{}'", text.replace('\'', "''")),
    }
}

/// Whether AS OF can be appended to the statement.
fn reads(text: &str) -> bool {
    const VERBS: [&str; 5] = ["SELECT", "WITH", "TABLE", "SUBSCRIBE", "VALUES"];
    let verb = split::skip_blank(text).split(|c: char| !c.is_alphabetic()).next().unwrap_or_default();
    VERBS.iter().any(|known| known.eq_ignore_ascii_case(verb))
}
