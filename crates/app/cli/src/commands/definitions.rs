//! The subcommands `describe` and `delete`, which `daybook table`, `view`, `source`, `sink` and `connection` share.
//!
//! All these objects are defined in SQL. So `describe` prints the `CREATE` statement of one and its row in a system
//! table, and `delete` sends `DROP`. A `kind` is the word for the object in SQL, in lower case.

use anyhow::{Context, ensure};
use clap::Args;
use daybook_client::output::{Column, print_fields, print_json, print_line};
use daybook_client::session::Session;
use daybook_connector_statements::source::quote_identifier;
use serde_json::{Value, json};

use super::sql::Client;
use super::system_rows::{literal, select};

pub(super) struct Definition {
    /// The name in the relations of the schema `daybook`.
    pub name: String,
    pub statement: String,
}

#[derive(Debug, Args)]
pub(super) struct DeleteRelationArguments {
    /// The name as in SQL, such as orders or shop.orders.
    pub name: String,
    /// Also delete the objects that depend on it, as CASCADE does in SQL.
    #[arg(long)]
    cascade: bool,
    /// Delete it even if its rows cannot be computed again from the log. This sets daybook.allow_data_loss.
    #[arg(long)]
    accept_loss: bool,
}

pub(super) fn find(client: &mut Client, kind: &str, sql_name: &str) -> anyhow::Result<Definition> {
    // The server parses the name, which must not begin a second statement.
    ensure!(!sql_name.contains(';'), "{sql_name:?} contains a semicolon; give only the name of a {kind}");

    let mut cells = client.rows(&format!("SHOW CREATE {kind} {sql_name}"))?.into_iter().flatten().flatten();
    let (name, statement) = cells.next().zip(cells.next()).context("the server has returned no definition")?;
    Ok(Definition { name, statement })
}

/// Prints the statement of an object, and its row of `relation`, which is the list of all objects of its kind.
pub(super) fn describe(
    session: &Session,
    client: &mut Client,
    kind: &str,
    sql_name: &str,
    relation: &str,
    columns: &[Column],
) -> anyhow::Result<()> {
    let Definition { name, statement } = find(client, kind, sql_name)?;
    let row = select(client, columns, &format!("{relation} WHERE name = {}", literal(&name)))?.pop();
    let mut row =
        Value::Object(row.with_context(|| format!("{name} is not a {kind}; `daybook {kind} list` shows the {kind}s"))?);

    if session.is_json {
        row["definition"] = json!(statement);
        return print_json(&row);
    }
    print_line(&format!("{statement}\n"))?;
    print_fields(&row)
}

/// Deletes a source, a sink or a connection.
pub(super) fn delete(session: &Session, client: &mut Client, kind: &str, name: &str) -> anyhow::Result<()> {
    // Unlike `execute`, this prints the notices.
    client.rows(&format!("DROP {kind} {}", quote_identifier(name)))?;
    print_outcome(session, "deleted", kind, name)
}

/// Deletes a table or a view.
pub(super) fn delete_relation(
    session: &Session,
    client: &mut Client,
    kind: &str,
    arguments: &DeleteRelationArguments,
) -> anyhow::Result<()> {
    let DeleteRelationArguments { name, cascade, accept_loss } = arguments;
    // This also makes sure that the argument is one name, and nothing more.
    let definition = find(client, kind, name)?;

    if *accept_loss {
        client.execute("SET daybook.allow_data_loss = on", None)?;
    }
    client.rows(&format!("DROP {kind} {name}{}", if *cascade { " CASCADE" } else { "" }))?;
    print_outcome(session, "deleted", kind, &definition.name)
}

pub(super) fn print_outcome(session: &Session, verb: &str, kind: &str, name: &str) -> anyhow::Result<()> {
    if session.is_json { print_json(&json!({ verb: name })) } else { print_line(&format!("{verb} {kind} {name}")) }
}
