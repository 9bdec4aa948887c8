//! `daybook connection` lists, shows and deletes *connections*: named SQL objects with the address and the credentials
//! of another system, to which sources and sinks refer. Each subcommand is sent to the server as SQL.

use clap::{Args, Subcommand};
use daybook_client::output::Column::{self, Text};
use daybook_client::session::Session;
use daybook_connector_statements::source::quote_identifier;

use super::definitions;
use super::sql::Client;
use super::system_rows::{print, select};

const COLUMNS: &[Column] = &[Text("NAME"), Text("KIND"), Text("TARGETS"), Text("USED_BY")];

#[derive(Debug, Args)]
pub struct ConnectionArguments {
    #[command(subcommand)]
    command: ConnectionCommand,
}

#[derive(Debug, Subcommand)]
enum ConnectionCommand {
    /// List the connections that you may use.
    List,
    /// Show the definition of a connection, and the sources and sinks that use it.
    Describe {
        /// Name of the connection.
        name: String,
    },
    /// Delete a connection that no source or sink uses.
    Delete {
        /// Name of the connection.
        name: String,
    },
}

pub fn run(session: &Session, arguments: ConnectionArguments) -> anyhow::Result<()> {
    let client = &mut Client::new(session)?;
    match arguments.command {
        ConnectionCommand::List => {
            print(session, COLUMNS, &select(client, COLUMNS, "daybook.connections ORDER BY name")?)
        }
        ConnectionCommand::Describe { name } => {
            let name = quote_identifier(&name);
            definitions::describe(session, client, "connection", &name, "daybook.connections", COLUMNS)
        }
        ConnectionCommand::Delete { name } => definitions::delete(session, client, "connection", &name),
    }
}
