//! Commands of the shell itself: a backslash and a word.

use std::ops::ControlFlow;

use anyhow::{Context, bail};

use super::SqlSession;

const HELP: &str = "\
  \\d            tables, views and materialized views
  \\d NAME       columns of a relation
  \\dt \\dv \\dm   tables, views, materialized views
  \\x            one line per column, on or off
  \\timing       time of each statement, on or off
  \\i FILE       run a file
  \\q            quit
A statement ends with a semicolon. Ctrl-C cancels it.";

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
        ("d", "") => relations(work, &[])?,
        ("dt", _) => relations(work, &["BASE TABLE"])?,
        ("dv", _) => relations(work, &["VIEW"])?,
        ("dm", _) => relations(work, &["MATERIALIZED VIEW"])?,
        ("d", name) => columns(work, name)?,
        _ => bail!("unknown command \\{word}; \\? lists the commands"),
    }
    Ok(ControlFlow::Continue(()))
}

fn toggle(what: &str, flag: &mut bool) {
    *flag = !*flag;
    println!("{what} is {}.", if *flag { "on" } else { "off" });
}

fn relations(work: &mut SqlSession, types: &[&str]) -> anyhow::Result<()> {
    let condition = match types {
        [] => "table_schema = 'public'".to_owned(),
        types => format!("table_schema = 'public' AND table_type IN ('{}')", types.join("', '")),
    };
    let text = format!(
        "SELECT table_name AS \"Name\", lower(table_type) AS \"Type\" FROM information_schema.tables \
         WHERE {condition} ORDER BY 1"
    );
    work.client.query(&text, &mut work.printer)
}

fn columns(work: &mut SqlSession, name: &str) -> anyhow::Result<()> {
    let (schema, table) = name.split_once('.').unwrap_or(("public", name));
    let quoted = |text: &str| text.trim_matches('"').replace('\'', "''");
    let (schema, table) = (quoted(schema), quoted(table));
    let condition = format!("table_schema = '{schema}' AND table_name = '{table}'");
    let found = work.client.rows(&format!("SELECT 1 FROM information_schema.columns WHERE {condition} LIMIT 1"))?;
    if found.is_empty() {
        bail!("relation {schema}.{table} does not exist; \\d lists the relations");
    }
    let text = format!(
        "SELECT column_name AS \"Column\", data_type AS \"Type\", is_nullable AS \"Nullable\" \
         FROM information_schema.columns WHERE {condition} ORDER BY ordinal_position"
    );
    work.client.query(&text, &mut work.printer)
}
