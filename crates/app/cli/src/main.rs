//! The `daybook` binary: parses the arguments, runs the command and reports errors.
//!
//! Each command has one file under `commands/` with its arguments. Exit codes: 0 for success, 1 for failure
//! (with the cause and a hint on standard error), 2 for wrong usage.
//!
//! Files:
//! - `arguments` lists the commands, and `commands/` implements them.
//! - `help` builds the help pages, with the examples of `help/examples.txt`.
//! - `standard_error` writes the log of a server without blocking it.

mod arguments;
mod commands;
mod help;
mod standard_error;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use clap::Parser;
use daybook_account::CountingAllocator;
use daybook_client::session::{self, Session};
use daybook_client::sql::ConnectionLost;
use daybook_client::{error_advice, profiles};

use crate::arguments::{Arguments, Command};

/// Millions of small keys are allocated and freed between checkpoints. glibc's allocator spends 20% more time on them
/// than mimalloc, which this one uses, and does not release the memory. In the child process that runs SQL, which is
/// named `daybook-sql`, this allocator also counts the memory, so that limits can be enforced.
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator { process_name: c"daybook-sql" };

fn main() -> ExitCode {
    let status = match parse_arguments().and_then(run) {
        Ok(()) => ExitCode::SUCCESS,
        // The reading process closed the pipe, as `head` does.
        Err(error) if is_closed_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            match commands::sql::explained(&error) {
                Some(explained) => standard_error::write(explained),
                None => standard_error::write(format!("error: {}\n", error_advice::causes(&error))),
            }
            if let Some(step) = next_step(&error) {
                standard_error::write(format!("  {step}\n"));
            }
            ExitCode::FAILURE
        }
    };

    standard_error::flush();
    status
}

fn parse_arguments() -> anyhow::Result<Arguments> {
    let mut arguments = Arguments::try_parse().unwrap_or_else(|error| help::exit(error));
    // These commands are not clients of a running server, so they ignore the *profile*, a saved set of addresses and
    // credentials.
    if let Command::Serve(_) | Command::SqlProcess | Command::Demo(_) | Command::Profile(_) | Command::Test(_) =
        arguments.command
    {
        arguments.flags.profile = None;
    }
    profiles::apply(arguments, |arguments| &mut arguments.flags)
}

fn run(arguments: Arguments) -> anyhow::Result<()> {
    let session = Session::from(arguments.flags);
    match arguments.command {
        Command::Serve(arguments) => commands::serve::run(&arguments),
        Command::SqlProcess => daybook_node::run_sql_process(commands::serve::start_sql_log),
        Command::Demo(arguments) => session::block_on(commands::demo::run(&arguments)),
        Command::Status(arguments) => commands::status::run(&session, &arguments),
        Command::Check(arguments) => commands::check::run(&session, &arguments),
        Command::Profile(arguments) => commands::profile::run(&session, arguments),
        Command::Subscription(arguments) => commands::subscription::run(&session, arguments),
        Command::Transaction(arguments) => session::block_on(commands::transaction::run(&session, arguments)),
        Command::Cluster(arguments) => commands::cluster::run(&session, arguments),
        Command::Cert(arguments) => commands::cert::run(&session, &arguments),
        Command::Role(arguments) => commands::role::run(&session, arguments),
        Command::User(arguments) => commands::user::run(&session, arguments),
        Command::Token(arguments) => commands::token::run(&session, arguments),
        Command::Acl(arguments) => commands::acl::run(&session, arguments),
        Command::Schema(arguments) => commands::schema::run(&session, arguments),
        Command::Config(arguments) => commands::config::run(&session, &arguments),
        Command::Erase(arguments) => commands::erase::run(&session, arguments),
        Command::Table(arguments) => commands::table::run(&session, &arguments),
        Command::Erasure(arguments) => commands::erase::run_erasure(&session, arguments),
        Command::View(arguments) => commands::view::run(&session, arguments),
        Command::Connection(arguments) => commands::connection::run(&session, arguments),
        Command::HelpJson => help::print_as_json(),
        Command::Plan(arguments) => commands::project::plan(&session, &arguments),
        Command::Apply(arguments) => commands::project::apply(&session, &arguments),
        Command::Test(arguments) => commands::project::test(&session, &arguments),
        Command::Dump(arguments) => commands::dump::run(&session, &arguments),
        Command::Backup(arguments) => commands::backup::backup(&session, &arguments),
        Command::Restore(arguments) => commands::restore::run(&session, &arguments),
        Command::Log(arguments) => commands::log::run(&session, &arguments),
        Command::Stream(arguments) => commands::stream::run(&session, arguments),
        Command::Category(arguments) => commands::category::run(&session, &arguments),
        Command::Source(arguments) => commands::source::run(&session, arguments),
        Command::Sink(arguments) => commands::sink::run(&session, arguments),
        Command::Sql(arguments) => commands::sql::run(&session, &arguments),
        Command::Load(arguments) => commands::load::run(&session, &arguments),
        Command::Completions(arguments) => commands::completions::run(&arguments),
        Command::ManPages(arguments) => commands::man_pages::run(&arguments),
        Command::Topic(arguments) => session::block_on(commands::topic::run(&session, arguments)),
        Command::Produce(arguments) => session::block_on(commands::produce::run(&session, arguments)),
        Command::Consume(arguments) => session::block_on(commands::consume::run(&session, arguments)),
        Command::Group(arguments) => session::block_on(commands::group::run(&session, arguments)),
    }
}

fn next_step(error: &anyhow::Error) -> Option<&'static str> {
    if daybook_node::repair::is_index_damage(error) {
        return Some("run `daybook log repair` to see whether the index store can be rebuilt");
    }
    error_advice::next_step(error)
}

fn is_closed_pipe(error: &anyhow::Error) -> bool {
    let io = error.chain().find_map(|cause| cause.downcast_ref::<std::io::Error>());
    io.is_some_and(|io| io.kind() == std::io::ErrorKind::BrokenPipe)
        && !error.is::<ConnectionLost>()
        && !error.chain().any(|cause| cause.is::<daybook_kafka_client::WireError>())
}
