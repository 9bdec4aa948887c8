//! `daybook stream`: the event store from the command line, over its HTTP API.
//!
//! A *stream* is a named sequence of events, such as `order-10491`, and its *category* is the part of the name before
//! the first hyphen. An event has a *version*, which counts within its stream, and a *position*, which orders it among
//! all events. This file only selects the subcommand.

mod append;
mod delete;
mod event;
mod list;
mod read;
mod scavenge;
mod source;
mod subscribe;
#[cfg(test)]
mod tests;

use anyhow::Context;
use clap::{Args, Subcommand};
use daybook_client::http::{Client, Target};
use daybook_client::output::{print_fields, print_json};
use daybook_client::session::{Session, block_on};

#[derive(Debug, Args)]
pub struct StreamArguments {
    #[command(subcommand)]
    command: StreamCommand,
}

#[derive(Debug, Subcommand)]
enum StreamCommand {
    /// Append events to a stream, one per input line.
    Append(append::AppendArguments),
    /// Read a stream, a category or all events.
    Read(read::ReadArguments),
    /// Follow a stream, a category or all events until interrupted.
    Subscribe(subscribe::SubscribeArguments),
    /// Delete a stream.
    Delete(delete::DeleteArguments),
    /// List streams.
    List(list::ListArguments),
    /// Show whether a stream exists, and the versions of its events.
    Describe {
        /// Name of the stream.
        name: String,
    },
    /// Free the disk space of events that their streams no longer retain.
    Scavenge(scavenge::ScavengeArguments),
}

pub fn run(session: &Session, arguments: StreamArguments) -> anyhow::Result<()> {
    let client = Client::new(session)?;
    match arguments.command {
        StreamCommand::Append(arguments) => block_on(append::run(session, client, arguments)),
        StreamCommand::Read(arguments) => read::run(session, &client, &arguments),
        StreamCommand::Subscribe(arguments) => {
            let is_json = session.is_json;
            // An interrupt is a normal exit: everything received has been printed.
            block_on(async move {
                let following = tokio::task::spawn_blocking(move || subscribe::run(is_json, &client, &arguments));
                tokio::select! {
                    followed = following => followed.context("running the subscription thread")?,
                    interrupt = tokio::signal::ctrl_c() => interrupt.context("waiting for an interrupt"),
                }
            })
        }
        StreamCommand::Delete(arguments) => delete::run(session, &client, &arguments),
        StreamCommand::List(arguments) => list::run(session, &client, &arguments),
        StreamCommand::Describe { name } => {
            let state: serde_json::Value = client.get(&format!("{}/info", Target::stream(&name).text()))?;
            if session.is_json { print_json(&state) } else { print_fields(&state) }
        }
        StreamCommand::Scavenge(arguments) => scavenge::run(session, &client, &arguments),
    }
}
