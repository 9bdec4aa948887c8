//! The commands of the `daybook sql` shell that begin with a backslash, as in psql. They are not sent to the server as
//! they are. They change the output, end the shell, or run a query of the catalog.

use std::ops::ControlFlow;

use anyhow::{Context, bail};

use super::SqlSession;

const HELP: &str = "\
  \\d            tables, views and materialized views
  \\d NAME       columns of a relation
  \\dt \\dv \\dm   tables, views, materialized views
  \\dn           schemas
  \\x            one line per column, on or off
  \\timing       time of each statement, on or off
  \\i FILE       run a file
  \\q            quit
A statement ends with a semicolon. Ctrl-C cancels it.";

const RELATIONS: &str = "SELECT table_schema AS schema, table_name AS name, lower(table_type) AS kind \
    FROM information_schema.tables WHERE table_schema <> 'daybook' ORDER BY 1, 2";

/// `Break`: the shell ends.
pub fn run(work: &mut SqlSession, command: &str) -> anyhow::Result<ControlFlow<()>> {
    let command = command.trim().trim_end_matches(';').trim();
    let (word, argument) = command.split_once(char::is_whitespace).unwrap_or((command, ""));
    let argument = argument.trim();
    match (word, argument) {
        ("q" | "quit" | "exit", _) => return Ok(ControlFlow::Break(())),
        ("?" | "h" | "help", _) => println!("{HELP}"),
        ("x", _) => toggle("Expanded display", &mut work.printer.is_expanded),
        ("timing", _) => toggle("Timing", &mut work.printer.is_timing),
        ("i", path) if !path.is_empty() => {
            let text = std::fs::read_to_string(path).with_context(|| format!("can't read {path}"))?;
            work.run_script(&text)?;
        }
        ("d", "") => show(work, RELATIONS)?,
        ("dn", _) => show(work, "SHOW SCHEMAS")?,
        ("dt", _) => show(work, "SHOW TABLES")?,
        ("dv", _) => show(work, "SHOW VIEWS")?,
        ("dm", _) => show(work, "SHOW MATERIALIZED VIEWS")?,
        ("d", name) => show(work, &format!("DESCRIBE {name}"))?,
        _ => bail!("unknown command \\{word}; \\? lists the commands"),
    }
    Ok(ControlFlow::Continue(()))
}

fn toggle(what: &str, flag: &mut bool) {
    *flag = !*flag;
    println!("{what} is {}.", if *flag { "on" } else { "off" });
}

fn show(work: &mut SqlSession, text: &str) -> anyhow::Result<()> {
    work.client.query(text, &mut work.printer)
}
