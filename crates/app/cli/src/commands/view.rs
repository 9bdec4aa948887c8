//! `daybook view` lists, describes and deletes plain and materialized views. Each subcommand is sent to the server as
//! SQL.

use clap::{Args, Subcommand};
use daybook_client::output::Column::{self, Number, Text};
use daybook_client::session::Session;

use super::definitions::{self, DeleteRelationArguments};
use super::sql::Client;
use super::system_rows::{literal, print, select};

/// `daybook.views` has only the materialized views. The internal views of sinks are omitted.
const VIEWS: &str = "(SELECT d.name, d.kind, d.owner, v.state, v.rows, v.lag_records, v.reason \
    FROM daybook.definitions d LEFT JOIN daybook.views v ON v.name = d.name \
    WHERE d.kind IN ('view', 'materialized view') AND d.name NOT LIKE '(sink) %') AS all_views";
const COLUMNS: &[Column] =
    &[Text("NAME"), Text("KIND"), Text("STATE"), Number("ROWS"), Number("LAG_RECORDS"), Text("OWNER"), Text("REASON")];

#[derive(Debug, Args)]
pub struct ViewArguments {
    #[command(subcommand)]
    command: ViewCommand,
}

#[derive(Debug, Subcommand)]
enum ViewCommand {
    /// List the views. Only a materialized view has a state, a number of rows and a lag.
    List,
    /// Show the definition and the state of a view.
    Describe {
        /// The name as in SQL, such as revenue or shop.revenue.
        name: String,
    },
    /// Delete a plain or materialized view.
    Delete(DeleteRelationArguments),
}

pub fn run(session: &Session, arguments: ViewArguments) -> anyhow::Result<()> {
    let client = &mut Client::new(session)?;
    match arguments.command {
        ViewCommand::List => print(session, COLUMNS, &select(client, COLUMNS, &format!("{VIEWS} ORDER BY name"))?),
        ViewCommand::Describe { name } => definitions::describe(session, client, "view", &name, VIEWS, COLUMNS),
        ViewCommand::Delete(arguments) => {
            let kind = kind_of(client, &arguments.name)?;
            definitions::delete_relation(session, client, kind, &arguments)
        }
    }
}

fn kind_of(client: &mut Client, sql_name: &str) -> anyhow::Result<&'static str> {
    let name = literal(&definitions::find(client, "view", sql_name)?.name);
    let query = format!("SELECT 1 FROM daybook.definitions WHERE kind = 'materialized view' AND name = {name}");
    Ok(if client.rows(&query)?.is_empty() { "view" } else { "materialized view" })
}
