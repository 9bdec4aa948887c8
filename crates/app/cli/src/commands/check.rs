//! `daybook check` prints whether topics meet their contracts, and fails if one does not, so that scripts can use it.
//!
//! A *contract* is a requirement in the configs of a topic, such as "records can be replayed for one day". The server
//! evaluates it, and this command only fetches and prints the results.

use anyhow::ensure;
use clap::Args;
use daybook_client::http::{Client, Target};
use daybook_client::output::{counted, print_json, print_line, printable};
use daybook_client::session::Session;
use daybook_distance::{ContractCheck, ContractResult};

#[derive(Debug, Args)]
pub struct CheckArguments {
    /// Only this topic, which must have a contract.
    topic: Option<String>,
    /// Also fail if a result is unknown, or if there is no contract.
    #[arg(long)]
    strict: bool,
}

pub fn run(session: &Session, arguments: &CheckArguments) -> anyhow::Result<()> {
    const NO_CONTRACT: &str = "found no contract that you may see; add one with `daybook topic alter TOPIC --config daybook.contract.replay.ms=86400000`";

    let list = Target::new("/distances/contracts").with_any("topic", arguments.topic.as_ref());
    let checks: Vec<ContractCheck> = Client::new(session)?.get_all(&list)?;
    ensure!(!(checks.is_empty() && (arguments.strict || arguments.topic.is_some())), NO_CONTRACT);

    let printed = match &checks[..] {
        _ if session.is_json => print_json(&checks),
        [] => print_line(NO_CONTRACT),
        _ => checks.iter().try_for_each(print_check),
    };

    // The results are ordered `Missed < Unknown < Met`. A failed check is returned before an error of printing, because
    // `main` treats a closed pipe as success.
    let lowest = if arguments.strict { ContractResult::Met } else { ContractResult::Unknown };
    let failed = checks.iter().filter(|check| check.result < lowest).count();
    ensure!(failed == 0, "{failed} of {} failed", counted(checks.len() as u64, "check"));
    printed
}

pub fn print_check(check: &ContractCheck) -> anyhow::Result<()> {
    let ContractCheck { topic, clause, result, detail, .. } = check;
    let reader = check.reader_kind.zip(check.reader.as_ref());
    let reader = reader.map(|(kind, name)| format!(" of {} {}", kind.name(), printable(name))).unwrap_or_default();

    print_line(&format!("{:<8} {topic}, {}{reader}: {detail}", result.name(), clause.name()))?;
    check.fix.iter().try_for_each(|fix| print_line(&format!("{:<8} fix: {fix}", "")))
}
