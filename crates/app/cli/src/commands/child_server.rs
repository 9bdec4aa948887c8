//! Starts `daybook serve` as a child process, for the commands that need a temporary server, such as `demo` and `test`.
//! The child prints its addresses in one *ready line*.
//!
//! The server stops when its standard input closes, so it never outlives this process.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Context;

/// The command that starts it. It prints its ready line to a pipe.
pub(super) fn command(data: &Path) -> anyhow::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["serve", "--supervised", "--data"]).arg(data);

    // The settings of a real server could make this one join its cluster or write to its bucket.
    command.env_clear().envs(std::env::vars_os().filter(|(name, _)| !name.as_encoded_bytes().starts_with(b"DAYBOOK_")));
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    Ok(command)
}

/// The address after `prefix`, such as `sql=`, in the ready line.
pub(super) fn address(ready_line: &str, prefix: &str) -> anyhow::Result<SocketAddr> {
    let address = ready_line.split(' ').find_map(|field| field.strip_prefix(prefix)?.parse().ok());
    address.with_context(|| format!("the server's line has no {prefix}ADDRESS: {ready_line}"))
}
