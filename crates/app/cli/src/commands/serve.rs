//! `daybook serve` runs the server.
//!
//! This file only resolves the settings, sets up logging, and starts the node, whose parts are in the crate
//! `daybook_node`. The log goes to standard error. Standard output has the *ready line*, which gives scripts the
//! addresses of the listeners. With `--members`, it runs a local cluster of child processes instead.

mod members;

use std::io::IsTerminal;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::Context;
use clap::Args;
use daybook_node::{AfterServe, ServeOptions};
use tracing::Level;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::MakeWriterExt;

use crate::commands::config::SettingFlags;
use crate::standard_error::{self, LogWriter};

#[derive(Debug, Args)]
pub struct ServeArguments {
    #[command(flatten)]
    settings: SettingFlags,

    /// Run a cluster of this many processes on this machine, in DIR/member-1 and so on.
    #[arg(long, value_name = "COUNT", conflicts_with = "join", value_parser = clap::value_parser!(u8).range(1..=9))]
    members: Option<u8>,

    /// Set by --members for its processes.
    #[arg(long, hide = true)]
    supervised: bool,

    /// Set by a restart in place, if the ready line has been printed.
    #[arg(long, hide = true)]
    announced: bool,
}

pub fn run(arguments: &ServeArguments) -> anyhow::Result<()> {
    let settings = arguments.settings.resolve_settings()?;
    std::panic::set_hook(Box::new(|panic| {
        log_panic(&format!("thread '{}' {panic}", std::thread::current().name().unwrap_or_default()));
    }));
    start_log(settings.log.level.as_str(), false)?;

    if let Some(count) = arguments.members {
        return daybook_client::session::block_on(members::run(&arguments.settings, &settings, count));
    }
    // Read now, because the path is lost when an upgrade replaces the file.
    let program = std::env::current_exe();
    let options = ServeOptions { is_supervised: arguments.supervised, is_announced: arguments.announced };
    // Some changes of the files are safe only while nothing reads them, such as installing a snapshot of another
    // member's data, repairing the log, or continuing after a promotion. For those, the process executes itself again.
    // The ready line is printed only once.
    let AfterServe::Restart { is_announced } = daybook_node::serve(&settings, options)? else { return Ok(()) };
    let flag = (is_announced && !arguments.announced).then_some("--announced");
    standard_error::flush();
    let error = match program {
        Ok(program) => Command::new(program).args(std::env::args_os().skip(1)).args(flag).exec(),
        Err(error) => error,
    };
    Err(error).context("cannot restart the server; start the server again")
}

/// Like [`start_log`], for the child process that runs SQL. A panic can quote a value that a query has read, so only a
/// constant message is logged.
pub fn start_sql_log(filter: &str) -> anyhow::Result<()> {
    std::panic::set_hook(Box::new(|panic| {
        let location = panic.location().map(ToString::to_string).unwrap_or_default();
        let message = panic.payload().downcast_ref::<&str>().unwrap_or(&"the message is omitted");
        log_panic(&format!("a SQL thread panicked at {location}: {message}"));
    }));

    // Errors are flushed at once, because after a fatal one, this process ends without returning from `main`.
    start_log(filter, true)
}

fn log_panic(text: &str) {
    standard_error::write(format!("{text}\n{}\n", std::backtrace::Backtrace::capture()));
    standard_error::flush();
}

/// Logs to standard error; standard output is reserved for the ready line.
fn start_log(filter: &str, flushes_errors: bool) -> anyhow::Result<()> {
    // The consensus library logs every step at INFO and below, and our crates already log the important events. The
    // other libraries log statements, keys and values. The user's filter can enable each explicitly.
    let libraries = "openraft=off,pg_walstream=off,datafusion=off,sqlparser=off,rmcp=off,lsm_tree=warn";
    let filter = EnvFilter::try_new(format!("{libraries},{filter}")).context("log.level is invalid")?;

    standard_error::start().context("can't start the thread that writes the log")?;
    let errors = (move || LogWriter { flushes: flushes_errors }).with_max_level(Level::ERROR);
    let log =
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(errors.or_else(|| LogWriter { flushes: false }));
    // Internal errors would be written directly, which can block or panic.
    log.with_ansi(std::io::stderr().is_terminal()).log_internal_errors(false).init();
    Ok(())
}
