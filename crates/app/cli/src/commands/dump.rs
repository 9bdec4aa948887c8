//! `daybook dump` prints all SQL definitions, users and rights of a server as a script that creates them again. It
//! contains no rows.
//!
//! The server builds the script, in `SHOW DUMP`. With `--folder`, the definitions are written as the files of a project
//! for `daybook apply` instead.
//!
//! *Definitions* are the named SQL objects, such as tables, views, sources and sinks. A *project* is a folder of SQL
//! files.

use std::path::PathBuf;

use clap::Args;
use daybook_client::output::{print_json, print_line};
use daybook_client::session::Session;

use super::sql::Client;

#[derive(Debug, Args)]
pub struct DumpArguments {
    /// Include the verifiers of passwords, and the secrets that statements contain.
    #[arg(long)]
    with_secrets: bool,
    /// Write a project for `daybook apply` to this new folder. It omits users and access rules, and has variables for secrets.
    #[arg(long, value_name = "FOLDER", conflicts_with = "with_secrets")]
    folder: Option<PathBuf>,
}

pub fn run(session: &Session, arguments: &DumpArguments) -> anyhow::Result<()> {
    if let Some(folder) = &arguments.folder {
        return super::project::dump(session, folder);
    }

    let statement = if arguments.with_secrets { "SHOW DUMP WITH SECRETS" } else { "SHOW DUMP" };
    let lines = Vec::from_iter(Client::new(session)?.rows(statement)?.into_iter().flatten().flatten());

    if session.is_json { print_json(&lines) } else { lines.iter().try_for_each(|line| print_line(line)) }
}
