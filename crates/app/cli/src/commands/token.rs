//! `daybook token` creates, lists and deletes API tokens, through the HTTP API. With such a token, a program signs in
//! as a user without knowing its password. The server stores only a hash, so a token is printed only once.

use anyhow::Context;
use clap::{Args, Subcommand};
use daybook_client::http::{Client, encoded};
use daybook_client::output::Column::Text;
use daybook_client::output::{TextTable, print_json, print_line, time_text};
use daybook_client::session::Session;
use daybook_http_api::access::{TokenDocument, TokenRequest};
use serde_json::Value;

#[derive(Debug, Args)]
pub struct TokenArguments {
    #[command(subcommand)]
    command: TokenCommand,
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Create a token with the permissions of a user, and print it. It cannot be shown again.
    Create {
        /// Name of the user.
        name: String,
        /// Time until the token expires: a number followed by s, m, h or d.
        #[arg(long, value_name = "TIME", default_value = "90d", value_parser = seconds)]
        expires: u64,
    },
    /// List tokens, without their secret parts.
    List,
    /// Delete a token. It stops working, also for the connections that have already signed in with it.
    Delete {
        /// Id of the token, as listed.
        id: String,
    },
}

pub fn run(session: &Session, arguments: TokenArguments) -> anyhow::Result<()> {
    let client = Client::new(session)?;
    match arguments.command {
        TokenCommand::Create { name, expires } => {
            let request = serde_json::to_string(&TokenRequest { user: name, lifetime_seconds: expires })?;
            let new: TokenDocument = client.post("/tokens", &request)?;
            if session.is_json { print_json(&new) } else { print_line(&new.token.unwrap_or_default()) }
        }
        TokenCommand::List if session.is_json => print_json(&client.get::<Value>("/tokens")?),
        TokenCommand::List => {
            let mut table = TextTable::new(&[Text("ID"), Text("USER"), Text("EXPIRES")]);
            for token in client.get::<Vec<TokenDocument>>("/tokens")? {
                table.row([token.id, token.user, time_text(token.expires_ms)]);
            }
            table.print()
        }
        TokenCommand::Delete { id } => {
            let answer: Value = client.delete(&format!("/tokens/{}", encoded(&id)))?;
            if session.is_json { print_json(&answer) } else { print_line("deleted the token") }
        }
    }
}

fn seconds(text: &str) -> anyhow::Result<u64> {
    let read = |(unit, seconds): (char, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(seconds);
    [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400)]
        .into_iter()
        .find_map(read)
        .context("use a number followed by s, m, h or d, such as 30d")
}
