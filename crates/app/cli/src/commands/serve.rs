//! `daybook serve`.

use std::io::IsTerminal;

use anyhow::Context;
use clap::Args;
use tracing_subscriber::EnvFilter;

use crate::commands::config::{SettingFlags, key_help};

#[derive(Debug, Args)]
#[command(after_long_help = key_help())]
pub struct ServeArguments {
    #[command(flatten)]
    settings: SettingFlags,
}

pub fn run(arguments: &ServeArguments) -> anyhow::Result<()> {
    let settings = arguments.settings.resolve_settings()?;
    start_log(settings.log.level.as_str())?;
    daybook_node::serve(&settings)
}

/// Logs to standard error; standard output is reserved for the ready line.
fn start_log(filter: &str) -> anyhow::Result<()> {
    // The consensus library logs every step at INFO and below, and our crates already log the important events. The
    // user's filter can enable it explicitly.
    let filter =
        EnvFilter::try_new(format!("openraft=off,pg_walstream=warn,{filter}")).context("log.level is invalid")?;
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    log.with_ansi(std::io::stderr().is_terminal()).init();
    Ok(())
}
