//! `daybook stream subscribe` prints the events of a stream, a category or all streams as they are appended, until it
//! is interrupted.
//!
//! The HTTP API sends them as server-sent events. If the connection breaks, the command connects again and continues
//! after the last event that it has received, so none is missed or repeated.
//!
//! A *category* is the group of event streams whose names have the same part before the first hyphen, such as `order`
//! for `order-17`. The *version* of an event counts within its stream, and its *position* orders it among all events.

use std::io::{self, BufRead, Write};
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use daybook_client::http::{Client, HttpError, Target};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::event::Event;
use super::source::SourceArguments;

/// How long to wait for an unreachable server.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(250);
/// Longest line of an event stream.
const LINE_BYTES_MAX: u64 = 512 * 1024 * 1024;

#[derive(Debug, Args)]
pub struct SubscribeArguments {
    #[command(flatten)]
    source: SourceArguments,
    /// Where to begin: start, end, or an event's version (its position when following several streams).
    #[arg(long, default_value = "start", value_name = "POSITION")]
    from: String,
    /// Stop after this many events.
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
}

/// A message of an event stream.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// Empty for an event.
    pub name: String,
    pub id: Option<u64>,
    pub data: String,
}

pub fn run(is_json: bool, client: &Client, arguments: &SubscribeArguments) -> anyhow::Result<()> {
    let target = arguments.source.target()?;
    let from = match arguments.from.as_str() {
        // Resolve the end only once, so that no event is missed when reconnecting.
        "end" => end(client, arguments)?,
        from => from.to_owned(),
    };
    let path = target.with("from", from).text();
    let mut follower = Follower {
        is_json,
        is_one_stream: arguments.source.stream.is_some(),
        rest: arguments.limit.unwrap_or(u64::MAX),
        last_id: None,
        last_message_at: Instant::now(),
    };
    let mut was_connected = false;
    while follower.rest > 0 {
        match client.follow(&path, follower.last_id) {
            Ok(mut stream) => {
                was_connected = true;
                follower.last_message_at = Instant::now();
                follower.take(&mut stream)?;
            }
            Err(error)
                if was_connected && error.is_retriable() && follower.last_message_at.elapsed() < RETRY_TIMEOUT => {}
            Err(error) => return Err(error.into()),
        }
        if follower.rest > 0 {
            std::thread::sleep(PAUSE);
        }
    }
    Ok(())
}

/// The current end of the selected events.
fn end(client: &Client, arguments: &SubscribeArguments) -> anyhow::Result<String> {
    #[derive(Deserialize)]
    struct Info {
        next_version: u64,
    }
    #[derive(Deserialize)]
    struct Newest {
        last_position: Option<u64>,
    }
    Ok(match &arguments.source.stream {
        Some(stream) => {
            let path = format!("{}/info", Target::stream(stream).text());
            client.get::<Info>(&path)?.next_version.to_string()
        }
        None => {
            let newest: Newest = client.get("/all?direction=backwards&limit=1")?;
            newest.last_position.map_or(0, |position| position + 1).to_string()
        }
    })
}

struct Follower {
    is_json: bool,
    is_one_stream: bool,
    /// Events still to be shown.
    rest: u64,
    /// The id after which a new connection resumes.
    last_id: Option<u64>,
    last_message_at: Instant,
}

impl Follower {
    /// Prints events until the stream ends. Returns an error only if reconnecting would not help.
    fn take(&mut self, stream: &mut impl BufRead) -> anyhow::Result<()> {
        // An incomplete message means the connection broke; the message will be sent again.
        while let Ok(Some(message)) = next_message(stream) {
            self.last_message_at = Instant::now();
            self.show(&message)?;
            self.last_id = message.id.or(self.last_id);
            if self.rest == 0 {
                break;
            }
        }
        Ok(())
    }

    fn show(&mut self, message: &Message) -> anyhow::Result<()> {
        match message.name.as_str() {
            "" => {
                self.rest -= 1;
                self.show_event(&message.data)
            }
            "problem" => match HttpError::of_document(message.data.as_bytes()) {
                Some(error) if error.is_retriable() => Ok(()),
                Some(error) => Err(error.into()),
                None => Ok(()),
            },
            // JSON output contains only events.
            _ if self.is_json => Ok(()),
            "caught-up" => {
                eprintln!("caught up; waiting for more");
                Ok(())
            }
            "fell-behind" => {
                eprintln!("fell behind; reading what was missed");
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn show_event(&self, data: &str) -> anyhow::Result<()> {
        // Lock and flush for each event, so that it appears immediately.
        let mut out = io::stdout().lock();
        if self.is_json {
            writeln!(out, "{data}")?;
        } else {
            let json: &RawValue =
                serde_json::from_str(data).context("the server sent an event that is not valid JSON")?;
            let event = Event::of(json)?;
            if !self.is_one_stream {
                let stream = event.stream.as_deref().unwrap_or("-");
                write!(out, "{}  {stream}  ", event.position)?;
            }
            let version = event.version.map_or("-".to_owned(), |version| version.to_string());
            writeln!(out, "{version}  {}  {}", event.event_type, event.data_line())?;
        }
        Ok(out.flush()?)
    }
}

/// The next message; `None` at the end.
pub fn next_message(stream: &mut impl BufRead) -> io::Result<Option<Message>> {
    let mut message = Message::default();
    let mut line = String::new();
    loop {
        line.clear();
        if io::Read::take(&mut *stream, LINE_BYTES_MAX).read_line(&mut line)? == 0 {
            return Ok(None);
        }
        let text = line.trim_end_matches(['\r', '\n']);
        if text.is_empty() {
            if message == Message::default() {
                // Only comments so far.
                continue;
            }
            return Ok(Some(message));
        }
        let (field, value) = text.split_once(':').unwrap_or((text, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "event" => message.name = value.to_owned(),
            "id" => message.id = value.parse().ok(),
            "data" => {
                if !message.data.is_empty() {
                    message.data.push('\n');
                }
                message.data.push_str(value);
            }
            _ => {}
        }
    }
}
