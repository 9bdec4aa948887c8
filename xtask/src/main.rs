//! The entry to all checks, suites and benchmarks. Most are scripts, which [`tasks`] lists.
//!
//! `cargo xtask tidy` checks the repository against the style rules of CONTRIBUTING.md. Each rule has its own file and
//! is listed in [`check`]. A rule is a pure function from the [`tree::Tree`] to [`finding::Finding`]s, so tests can run
//! it on trees built in memory. The exception is [`features`].

mod features;
mod finding;
mod formats;
mod language;
mod layers;
mod links;
mod map;
mod metrics;
mod purity;
mod rebuild;
mod rust_text;
mod sources;
mod sql_text;
mod stages;
mod statements;
mod tasks;
mod test_targets;
#[cfg(test)]
mod tests;
mod tree;
mod unused;

use std::path::Path;
use std::process::ExitCode;

use crate::finding::Finding;
use crate::tree::Tree;

/// The commands that are not scripts, and what they do.
const OWN_COMMANDS: [(&str, &str); 2] = [
    ("tidy", "check layers, dependencies, source files, documents and language"),
    ("rebuild [CRATE]", "list the crates that a change in CRATE recompiles (default: daybook-wal)"),
];

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments[..] {
        [] | ["help" | "--help" | "-h"] => {
            println!("{}", usage());
            ExitCode::SUCCESS
        }
        ["tidy"] => with_tree(tidy),
        ["rebuild"] => with_tree(|tree| print_rebuild(tree, rebuild::WAL)),
        ["rebuild", package] => with_tree(|tree| print_rebuild(tree, package)),
        _ => run_script(&arguments),
    }
}

fn usage() -> String {
    let scripts = tasks::TASKS.iter().map(|(name, _, summary)| (*name, *summary));
    let lines: Vec<String> =
        OWN_COMMANDS.into_iter().chain(scripts).map(|(name, summary)| format!("  {name:<27}{summary}")).collect();
    format!(
        "usage: cargo xtask COMMAND [ARGUMENT...]\n\n{}\n\n\
         Most commands list their options with --help. The variable DAYBOOK names the program to test or to measure.",
        lines.join("\n")
    )
}

fn run_script(arguments: &[&str]) -> ExitCode {
    let Some((script, rest)) = tasks::find(arguments) else {
        eprintln!("error: `{}` is not a command\n\n{}", arguments.join(" "), usage());
        return ExitCode::from(2);
    };
    let error = tasks::exec(root(), script, rest);
    eprintln!("error: can't start {script}: {error}");
    ExitCode::FAILURE
}

fn with_tree(command: impl FnOnce(&Tree) -> ExitCode) -> ExitCode {
    match Tree::read(root()) {
        Ok(tree) => command(&tree),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// This package is directly below the root of the repository.
fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or(Path::new("."))
}

fn print_rebuild(tree: &Tree, package: &str) -> ExitCode {
    let Some(report) = rebuild::report(tree, package) else {
        eprintln!("error: crate {package} does not exist; use a package name such as {}", rebuild::WAL);
        return ExitCode::FAILURE;
    };
    println!("{report}");
    ExitCode::SUCCESS
}

fn tidy(tree: &Tree) -> ExitCode {
    let mut findings = check(tree);
    findings.extend(features::check());
    findings.sort();

    for finding in &findings {
        println!("{finding}");
    }

    let crates = tree.crates.len();
    let files = tree.files.len();
    if findings.is_empty() {
        println!("tidy: {crates} crates, {files} files, no findings");
        ExitCode::SUCCESS
    } else {
        println!("tidy: {crates} crates, {files} files, {} findings", findings.len());
        ExitCode::FAILURE
    }
}

fn check(tree: &Tree) -> Vec<Finding> {
    let rules = [
        layers::check,
        stages::check,
        purity::check,
        sources::check,
        statements::check,
        sql_text::check,
        map::check,
        links::check,
        formats::check,
        metrics::check,
        unused::check,
        tasks::check,
        test_targets::check,
        rebuild::check,
        language::check,
    ];
    rules.iter().flat_map(|rule| rule(tree)).collect()
}
