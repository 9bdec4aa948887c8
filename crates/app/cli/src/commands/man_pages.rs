//! `daybook man-pages`: writes one man page per command, made from the same text as `--help`.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;

use crate::help;

#[derive(Debug, Args)]
pub struct ManPagesArguments {
    /// Directory for the pages, such as ~/.local/share/man/man1. It is created if necessary.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

pub fn run(arguments: &ManPagesArguments) -> anyhow::Result<()> {
    let directory = &arguments.directory;
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(help::command(), directory))
        .with_context(|| format!("could not write man pages to {}", directory.display()))
}
