//! `daybook cert dev` creates a certificate authority, and certificates for a node and its clients, so that TLS can be
//! tried without other tools. It needs no server. It can also copy the files that a server needs into a separate
//! directory, without the key of the authority.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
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
        /// Also copy the files that a server needs to this directory. It does not get the key of the CA.
        #[arg(long, value_name = "DIR")]
        node_dir: Option<PathBuf>,
    },
}

pub fn run(session: &Session, arguments: &CertArguments) -> anyhow::Result<()> {
    let CertCommand::Dev { dir, hosts, clients, node_dir } = &arguments.command;
    let mut written = daybook_listen::write_dev_certificates(dir, hosts, clients)?;
    if let Some(node_dir) = node_dir {
        written.extend(copy_node_files(dir, node_dir)?);
    }

    let written: Vec<String> = written.iter().map(|path| path.display().to_string()).collect();
    if session.is_json {
        return print_json(&json!({ "written": written }));
    }
    written.iter().try_for_each(|path| print_line(&format!("wrote {path}")))?;
    let ca = dir.join("ca.crt");
    print_line(&format!(
        "start the server with `daybook serve --certs {}`, and clients with --ca {}",
        node_dir.as_ref().unwrap_or(dir).display(),
        ca.display()
    ))
}

/// Returns the paths of the copies, which have the permissions of the originals.
fn copy_node_files(from: &Path, to: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let shown = to.display();
    ensure!(!to.join("ca.key").exists(), "{shown} has the key of a CA; choose another directory for --node-dir");
    fs::create_dir_all(to).with_context(|| format!("can't create {shown}"))?;

    let copy = |name: &str| -> anyhow::Result<PathBuf> {
        fs::copy(from.join(name), to.join(name)).with_context(|| format!("can't copy {name} to {shown}"))?;
        Ok(to.join(name))
    };
    ["ca.crt", "node.crt", "node.key"].into_iter().map(copy).collect()
}
