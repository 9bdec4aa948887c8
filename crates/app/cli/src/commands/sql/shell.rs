//! The interactive shell of `daybook sql`. It reads lines from the terminal until a statement is complete, and runs it.
//! An error is printed as psql does, with a mark at its position, and the shell continues.

use std::ops::ControlFlow;

use daybook_client::error_advice;
use daybook_client::sql::{ConnectionLost, ServerError};

use super::split::Splitter;
use super::terminal::Terminal;
use super::{SqlSession, backslash_commands};

const PROMPT: &str = "daybook=> ";
/// The prompt while a statement is incomplete.
const MORE_PROMPT: &str = "daybook-> ";

pub fn run(work: &mut SqlSession) -> anyhow::Result<()> {
    println!("daybook sql {}: a semicolon ends a statement, \\? shows help.", env!("CARGO_PKG_VERSION"));
    let mut terminal = Terminal::open()?;
    let mut splitter = Splitter::default();
    while let Some(line) = terminal.read_line(if splitter.is_blank() { PROMPT } else { MORE_PROMPT })? {
        let Some(line) = line else {
            splitter = Splitter::default();
            continue;
        };
        // A backslash line is always a command, so that the user can escape from an open quote.
        if let Some(command) = line.trim_start().strip_prefix('\\') {
            match backslash_commands::run(work, command) {
                Ok(ControlFlow::Break(())) => return Ok(()),
                result => print_if_error(result.map(drop))?,
            }
            continue;
        }
        // As in psql, these words apply only outside a statement.
        match line.trim().trim_end_matches(';') {
            "exit" | "quit" if splitter.is_blank() => return Ok(()),
            "help" if splitter.is_blank() => {
                print_if_error(backslash_commands::run(work, "?").map(drop))?;
                continue;
            }
            _ => {}
        }
        splitter.push(&format!("{line}\n"));
        while let Some(statement) = splitter.next_statement() {
            work.printer.start_clock();
            print_if_error(work.run_statement(&statement))?;
        }
    }
    Ok(())
}

/// Returns an error only if the shell cannot continue.
fn print_if_error(result: anyhow::Result<()>) -> anyhow::Result<()> {
    let Err(error) = result else { return Ok(()) };
    match error.downcast_ref::<ServerError>() {
        Some(error) => eprint!("{}", explain(error)),
        None if error.is::<ConnectionLost>() => return Err(error),
        None => eprintln!("error: {}", error_advice::causes(&error)),
    }
    Ok(())
}

/// Formats an error as psql does: the line, with a mark below the error position.
pub fn explain(error: &ServerError) -> String {
    let mut out = format!("{}:  {}\n", error.severity, error.message);
    if let Some((number, line, column)) = error.position.and_then(|position| line_and_column(&error.text, position)) {
        let head = format!("LINE {number}: ");
        out.push_str(&format!("{head}{line}\n{}^\n", " ".repeat(head.chars().count() + column)));
    }
    for (name, text) in [("DETAIL", &error.detail), ("HINT", &error.hint)] {
        if let Some(text) = text {
            out.push_str(&format!("{name}:  {text}\n"));
        }
    }
    out
}

/// Returns the line number, line text and 0-based column of a character position.
fn line_and_column(text: &str, position: usize) -> Option<(usize, &str, usize)> {
    let mut before = position.checked_sub(1)?;
    for (at, line) in text.split('\n').enumerate() {
        let length = line.chars().count();
        if before <= length {
            return Some((at + 1, line, before));
        }
        before -= length + 1;
    }
    None
}
