use clap::Command;

use super::{command, examples_of};

/// Two screens of 24 lines.
const SERVE_LINES_MAX: usize = 48;
/// A longer line of an example would be wrapped, and could not be copied.
const EXAMPLE_CHARS_MAX: usize = 98;

fn check_page(command: &Command, path: &str) {
    let examples = examples_of(path).unwrap_or_default();
    assert!(examples.contains(path), "add an example of `{path}` to help/examples.txt");
    assert!(examples.lines().all(|line| line.len() <= EXAMPLE_CHARS_MAX), "{examples}");
    assert!(command.get_after_help().unwrap().to_string().contains(path), "{path}");

    assert!(!path.ends_with(" show"), "{path}: use describe");
    for argument in command.get_arguments() {
        assert!(argument.get_help().is_some(), "{path}: describe {}", argument.get_id());
        assert!(!matches!(argument.get_long(), Some("count" | "max")), "{path}: use --limit");
    }

    for child in command.get_subcommands().filter(|child| !child.is_hide_set()) {
        check_page(child, &format!("{path} {}", child.get_name()));
    }
}

#[test]
fn every_page_has_an_example_and_describes_its_arguments() {
    command().debug_assert();
    check_page(&command(), "daybook");
}

#[test]
fn the_help_of_serve_fits_two_screens() {
    let help = command().term_width(100).try_get_matches_from(["daybook", "serve", "--help"]).unwrap_err().to_string();
    assert!(help.contains("--data") && help.lines().count() <= SERVE_LINES_MAX, "{help}");
}
