//! `daybook transaction` lists the open transactions of Kafka producers, and aborts one.
//!
//! An open transaction blocks the consumers that read only committed records. To abort it, the command initializes a
//! new producer with the same transactional id, which *fences* the old one: its further requests are refused.

use anyhow::Context;
use clap::{Args, Subcommand};
use daybook_client::output::Column::{Number, Text};
use daybook_client::output::{TextTable, print_json, print_line, time_text};
use daybook_client::session::Session;
use daybook_kafka_client::{OpenTransaction, TransactionalProducer};
use serde_json::json;

/// The producer that fences another one begins no transaction, and every server accepts this timeout.
const FENCING_TIMEOUT_MS: i32 = 1;

#[derive(Debug, Args)]
pub struct TransactionArguments {
    #[command(subcommand)]
    command: TransactionCommand,
}

#[derive(Debug, Subcommand)]
enum TransactionCommand {
    /// List open transactions, oldest first.
    List,
    /// Abort an open transaction. Its producer is fenced and must start again.
    Abort {
        /// The transactional id.
        id: String,
    },
}

pub async fn run(session: &Session, arguments: TransactionArguments) -> anyhow::Result<()> {
    let mut cluster = session.connect().await?;
    let open = cluster.open_transactions().await?;
    let TransactionCommand::Abort { id } = arguments.command else { return list(session, open) };

    let found = open.iter().find(|transaction| transaction.id == id);
    found.with_context(|| format!("{id} has no open transaction; see `daybook transaction list`"))?;
    TransactionalProducer::start(&mut cluster, &id, FENCING_TIMEOUT_MS).await?;

    if session.is_json {
        print_json(&json!({ "id": id, "outcome": "aborted" }))
    } else {
        print_line(&format!("{id}: aborted"))
    }
}

fn list(session: &Session, open: Vec<OpenTransaction>) -> anyhow::Result<()> {
    if session.is_json {
        let document = |OpenTransaction { id, producer, started, timeout_ms, topics }| {
            json!({
                "id": id, "producer": producer.0, "started_ms": started.0, "timeout_ms": timeout_ms, "topics": topics,
            })
        };
        return print_json(&Vec::from_iter(open.into_iter().map(document)));
    }

    let mut table =
        TextTable::new(&[Text("ID"), Number("PRODUCER"), Text("STARTED"), Text("TIMES OUT"), Text("TOPICS")]);
    for OpenTransaction { id, producer, started, timeout_ms, topics } in open {
        let deadline = started.0.saturating_add(timeout_ms.into());
        table.row([id, producer.0.to_string(), time_text(started.0), time_text(deadline), topics.join(",")]);
    }
    table.print()
}
