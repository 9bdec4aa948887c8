//! `daybook category` lists the categories of event streams, through the HTTP API. A category is the part of a stream's
//! name before the first hyphen, such as `order` for `order-17`, and is normally also the topic that stores those
//! streams. Streams whose names give no such topic are in shared topics.

use clap::{Args, Subcommand};
use daybook_client::http::Client;
use daybook_client::output::{Column, TextTable, print_json};
use daybook_client::session::Session;
use serde::{Deserialize, Serialize};

#[derive(Debug, Args)]
pub struct CategoryArguments {
    #[command(subcommand)]
    command: CategoryCommand,
}

#[derive(Debug, Subcommand)]
enum CategoryCommand {
    /// List the categories: the topics that contain streams.
    List,
}

#[derive(Deserialize)]
struct Answer {
    categories: Vec<String>,
}

#[derive(Serialize)]
struct Row {
    category: String,
}

pub fn run(session: &Session, arguments: &CategoryArguments) -> anyhow::Result<()> {
    let client = Client::new(session)?;
    match arguments.command {
        CategoryCommand::List => list(session, &client),
    }
}

fn list(session: &Session, client: &Client) -> anyhow::Result<()> {
    let answer: Answer = client.get("/categories")?;
    let rows: Vec<_> = answer.categories.into_iter().map(|category| Row { category }).collect();
    if session.is_json {
        return print_json(&rows);
    }
    let mut table = TextTable::new(&[Column::Text("CATEGORY")]);
    for row in rows {
        table.row([row.category]);
    }
    table.print()
}
