//! `daybook cert`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use daybook_client::output::{print_json, print_line};
use daybook_client::session::Session;
use serde_json::json;

#[derive(Debug, Args)]
pub struct CertArguments {
    #[command(subcommand)]
    command: CertCommand,
}

#[derive(Debug, Subcommand)]
enum CertCommand {
    /// Create a CA and certificates for a test node or cluster. A later run in the same directory keeps the CA.
    Dev {
        /// Where the files are written.
        #[arg(default_value = "certs")]
        dir: PathBuf,
        /// A name or IP address of a server, in addition to localhost; may be repeated.
        #[arg(long = "host", value_name = "NAME")]
        hosts: Vec<String>,
        /// Also create a client certificate for this user; may be repeated.
        #[arg(long = "client", value_name = "USER")]
        clients: Vec<String>,
    },
}

pub fn run(session: &Session, arguments: &CertArguments) -> anyhow::Result<()> {
    let CertCommand::Dev { dir, hosts, clients } = &arguments.command;
    let written = daybook_listen::write_dev_certificates(dir, hosts, clients)?;
    let written: Vec<String> = written.iter().map(|path| path.display().to_string()).collect();
    if session.is_json {
        return print_json(&json!({ "written": written }));
    }
    written.iter().try_for_each(|path| print_line(&format!("wrote {path}")))?;
    let ca = dir.join("ca.crt");
    print_line(&format!(
        "start the server with `daybook serve --certs {}`, and clients with --ca {}",
        dir.display(),
        ca.display()
    ))
}
