//! The help pages: the declarations of the arguments, with the examples of `help/examples.txt`.
//!
//! They are built only when they are shown, so they do not affect how a valid command line is parsed.

#[cfg(test)]
mod tests;

use clap::{Arg, Command, CommandFactory};
use daybook_client::output::print_json;
use serde_json::{Value, json};

use crate::arguments::Arguments;

const EXAMPLES: &str = include_str!("help/examples.txt");
const FOOTER: &str = "`daybook --help` lists the options for JSON output, for selecting a server and for signing in.";
/// These commands do not connect to a server, so their pages have no footer.
const LOCAL_COMMANDS: [&str; 10] =
    ["serve", "demo", "test", "config", "profile", "cert", "restore", "log", "completions", "man-pages"];

/// Prints the help page or the usage error that the command line has caused, and ends the process.
pub fn exit(error: clap::Error) -> ! {
    command().try_get_matches().err().unwrap_or(error).exit()
}

/// All commands with their examples. Only the first page lists the global options.
pub fn command() -> Command {
    let root = Arguments::command();
    let globals: Vec<Arg> = root.get_arguments().filter(|option| option.is_global_set()).cloned().collect();

    // Each subcommand gets a hidden copy of the global options. This keeps them off its page, because clap does not
    // pass on an option that the subcommand declares itself.
    let root = root.mut_subcommands(|mut command| {
        for global in &globals {
            if command.get_arguments().all(|own| own.get_id() != global.get_id()) {
                command = command.arg(global.clone().hide(true));
            }
        }
        command
    });
    with_examples(root, "daybook")
}

pub fn print_as_json() -> anyhow::Result<()> {
    let mut root = command().disable_help_subcommand(true);
    root.build();
    print_json(&page_json(&mut root, "daybook"))
}

/// `path` is the words that select the command, such as `daybook topic create`.
fn with_examples(command: Command, path: &str) -> Command {
    let mut text = format!("Examples:\n  {}", examples_of(path).unwrap_or_default().replace('\n', "\n  "));
    if path.split(' ').nth(1).is_some_and(|name| !LOCAL_COMMANDS.contains(&name)) {
        text = format!("{text}\n\n{FOOTER}");
    }

    command.after_help(text).mut_subcommands(|child| {
        let path = format!("{path} {}", child.get_name());
        with_examples(child, &path)
    })
}

fn examples_of(path: &str) -> Option<&'static str> {
    let mut sections = EXAMPLES.split("\n\n").filter_map(|section| section.strip_prefix('[')?.split_once("]\n"));
    let name = path.strip_prefix("daybook ").unwrap_or(path);
    sections.find(|(pages, _)| pages.split(", ").any(|page| page == name)).map(|(_, lines)| lines.trim_end())
}

fn page_json(command: &mut Command, path: &str) -> Value {
    let mut children = Vec::new();
    for child in command.get_subcommands_mut().filter(|child| !child.is_hide_set()) {
        let path = format!("{path} {}", child.get_name());
        children.push(page_json(child, &path));
    }

    let usage = command.render_usage().to_string();
    let arguments = command.get_arguments().filter(|argument| !argument.is_hide_set());
    json!({
            "name": path,
            "about": command.get_about().map(ToString::to_string),
            "usage": usage,
            "arguments": Vec::from_iter(arguments.map(argument_json)),
            "examples": examples_of(path),
            "commands": children,
    })
}

fn argument_json(argument: &Arg) -> Value {
    json!({
            "syntax": argument.to_string(),
            "short": argument.get_short(),
            "help": argument.get_help().map(ToString::to_string),
            "takes_value": argument.get_action().takes_values(),
            "default": argument.get_default_values().first().map(|value| value.to_string_lossy()),
            "values": Vec::from_iter(argument.get_possible_values().iter().map(|value| value.get_name().to_owned())),
            "variable": argument.get_env().map(|name| name.to_string_lossy()),
    })
}
