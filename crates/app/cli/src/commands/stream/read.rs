//! `daybook stream read` prints the existing events of one stream, of a category or of all streams. It requests pages
//! from the HTTP API until it has reached the end or the limit, and prints a table or lines of JSON.
//!
//! A *category* is the group of event streams whose names have the same part before the first hyphen, such as `order`
//! for `order-17`. The *version* of an event counts within its stream, and its *position* orders it among all events.

use std::io::{self, BufWriter, Write};

use clap::Args;
use daybook_client::http::{Client, Target};
use daybook_client::output::{Column, TextTable};
use daybook_client::session::Session;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::event::{Event, shortened};
use super::source::SourceArguments;

/// Maximum characters of data per table row; `--json` shows all.
const DATA_LENGTH_MAX: usize = 72;
/// The server's maximum page size.
const PAGE_MAX: u64 = 1000;

#[derive(Debug, Args)]
pub struct ReadArguments {
    #[command(flatten)]
    source: SourceArguments,
    /// Where to begin: start, end, or an event's version (its position when reading several streams). The default is
    /// start, or end with --backwards.
    #[arg(long, value_name = "POSITION")]
    from: Option<String>,
    /// Newest first.
    #[arg(long)]
    backwards: bool,
    /// Stop after this many events.
    #[arg(long, default_value_t = 100, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    limit: u64,
    /// Wait until the server has applied the write with this token, as printed by `stream append`.
    #[arg(long)]
    token: Option<String>,
}

#[derive(Deserialize)]
struct Page {
    events: Vec<Box<RawValue>>,
    next: Value,
    at_end: bool,
}

pub fn run(session: &Session, client: &Client, arguments: &ReadArguments) -> anyhow::Result<()> {
    let mut from = arguments.from.clone();
    let mut rest = arguments.limit;
    let mut shown = Shown::new(session.is_json, arguments.source.stream.is_some());
    loop {
        let target = target(arguments, from.as_deref(), rest.min(PAGE_MAX))?;
        let page: Page = client.get(&target.text())?;
        rest -= rest.min(page.events.len() as u64);
        page.events.iter().try_for_each(|event| shown.add(event))?;
        let next = match &page.next {
            Value::String(text) => text.clone(),
            number => number.to_string(),
        };
        if page.at_end || rest == 0 {
            shown.finish()?;
            if !page.at_end {
                eprintln!("there are more events: continue with --from {next}, or raise --limit");
            }
            return Ok(());
        }
        from = Some(next);
    }
}

fn target(arguments: &ReadArguments, from: Option<&str>, limit: u64) -> anyhow::Result<Target> {
    let target = arguments.source.target()?;
    let target = target.with_any("from", from).with("limit", limit).with_any("token", arguments.token.as_ref());
    Ok(if arguments.backwards { target.with("direction", "backwards") } else { target })
}

/// Prints events: one JSON document per line, or a table at the end.
struct Shown {
    is_json: bool,
    is_one_stream: bool,
    out: BufWriter<io::Stdout>,
    events: Vec<Event>,
}

impl Shown {
    fn new(is_json: bool, is_one_stream: bool) -> Self {
        Self { is_json, is_one_stream, out: BufWriter::new(io::stdout()), events: Vec::new() }
    }

    fn add(&mut self, event: &RawValue) -> anyhow::Result<()> {
        if self.is_json {
            writeln!(self.out, "{event}")?;
        } else {
            self.events.push(Event::of(event)?);
        }
        Ok(())
    }

    fn finish(&mut self) -> anyhow::Result<()> {
        if self.is_json {
            self.out.flush()?;
            return Ok(());
        }
        let has_tags = self.events.iter().any(|event| !event.tags.is_empty());
        let mut columns = Vec::new();
        if !self.is_one_stream {
            columns.extend([Column::Number("POSITION"), Column::Text("STREAM")]);
        }
        columns.extend([Column::Number("VERSION"), Column::Text("TYPE"), Column::Text("TIME")]);
        if has_tags {
            columns.push(Column::Text("TAGS"));
        }
        columns.push(Column::Text("DATA"));
        let mut table = TextTable::new(&columns);
        for event in &self.events {
            let mut cells = Vec::new();
            if !self.is_one_stream {
                cells.extend([event.position.to_string(), event.stream.clone().unwrap_or_default()]);
            }
            let version = event.version.map_or(String::new(), |version| version.to_string());
            cells.extend([version, event.event_type.clone(), event.time().to_owned()]);
            if has_tags {
                cells.push(event.tags.join(","));
            }
            cells.push(shortened(&event.data_line(), DATA_LENGTH_MAX));
            table.row(cells);
        }
        table.print()
    }
}
