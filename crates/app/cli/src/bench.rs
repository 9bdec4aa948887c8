//! `daybook bench`: benchmarks Daybook or another Kafka server with the same client code.
//!
//! The goal is to measure the server: batches are built before timing starts, and one task drives each connection.
//! Every report includes the client's CPU time, which shows when the client is the limit. Latency is measured from a
//! record's scheduled send time, so it includes server stalls that delay the client.

mod all;
mod arguments;
mod cold;
mod consume;
mod disk;
mod events;
mod lanes;
mod latency;
mod pacer;
mod payload;
mod process;
mod produce;
mod report;
mod sign_in;
mod single;
#[cfg(test)]
mod tests;

use anyhow::Context;
use daybook_client::session::{Session, block_on};

pub use self::arguments::BenchArguments;
use self::arguments::BenchCommand;
use self::report::print_reports;

pub fn run(session: &Session, arguments: &BenchArguments) -> anyhow::Result<()> {
    match &arguments.command {
        BenchCommand::Disk(arguments) => return disk::run(session, arguments),
        BenchCommand::SignIn(arguments) => return block_on(sign_in::run(session, arguments)),
        _ => {}
    }
    let threads = arguments.command.threads();
    let mut builder = match threads {
        0 | 1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = builder.worker_threads(threads.max(1)).enable_all().build().context("starting the runtime")?;
    let reports = runtime.block_on(async {
        match &arguments.command {
            BenchCommand::Produce(arguments) => Ok(vec![produce::run(session, arguments).await?]),
            BenchCommand::Consume(arguments) => Ok(vec![consume::run(session, arguments).await?]),
            BenchCommand::Latency(arguments) => Ok(vec![latency::run(session, arguments).await?]),
            BenchCommand::Sync(arguments) => Ok(vec![single::run(session, arguments).await?]),
            BenchCommand::Events(arguments) => Ok(vec![events::run(session, arguments).await?]),
            BenchCommand::All(arguments) => all::run(session, arguments).await,
            BenchCommand::Disk(_) | BenchCommand::SignIn(_) => unreachable!("answered above"),
        }
    });
    print_reports(session, &reports?)
}
