//! `daybook completions`: prints a completion script for a shell.

use std::io::{self, Write};

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use crate::arguments::Arguments;

#[derive(Debug, Args)]
pub struct CompletionsArguments {
    /// The shell that will load the script.
    shell: Shell,
}

pub fn run(arguments: &CompletionsArguments) -> anyhow::Result<()> {
    // `generate` panics if a write fails, for example to a closed pipe, so it writes to memory.
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut Arguments::command(), "daybook", &mut script);
    Ok(io::stdout().lock().write_all(&script)?)
}
