//! `daybook stream delete` deletes an event stream through the HTTP API, if it has the expected version. By default the
//! stream can be written again later. With `--tombstone`, it never can.
//!
//! The *version* of a stream is the number of its last event. The *token* in the answer is a short text, such as
//! `0:1042`, that identifies the write. A read that is given it waits until it can see that write.

use clap::Args;
use daybook_client::http::{Client, Target};
use daybook_client::output::{print_json, print_line};
use daybook_client::session::Session;
use serde::{Deserialize, Serialize};

#[derive(Debug, Args)]
pub struct DeleteArguments {
    /// Name of the stream.
    stream: String,
    /// Expected state of the stream: any, exists, or the version of its last event.
    #[arg(long, default_value = "any", allow_hyphen_values = true)]
    expected: String,
    /// Delete permanently. By default, the stream can be written again and its versions continue.
    #[arg(long)]
    tombstone: bool,
}

#[derive(Deserialize)]
struct Answer {
    #[serde(rename = "daybook-token")]
    token: String,
}

#[derive(Serialize)]
struct Outcome<'a> {
    stream: &'a str,
    outcome: &'static str,
    token: String,
}

pub fn run(session: &Session, client: &Client, arguments: &DeleteArguments) -> anyhow::Result<()> {
    let target = Target::stream(&arguments.stream).with("expected", &arguments.expected);
    let target = if arguments.tombstone { target.with("tombstone", true) } else { target };
    let answer: Answer = client.delete(&target.text())?;
    let outcome = if arguments.tombstone { "permanently deleted" } else { "deleted" };
    if session.is_json {
        return print_json(&Outcome { stream: &arguments.stream, outcome, token: answer.token });
    }
    print_line(&format!("{}: {outcome}, token {}", arguments.stream, answer.token))
}
