//! Reads a *project*, which is a folder of SQL files that define tables, views and connectors, for `daybook plan`,
//! `apply` and `test`.
//!
//! The files are joined into one script, with variables and included files filled in, and sent to the server in
//! `APPLY PROJECT`. The server reports an error by its position in that script, so this file also finds the original
//! file and line.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use daybook_client::sql::ServerError;
use daybook_text::quote_identifier;
use serde::Deserialize;

use super::Change;
use super::include::included;
use super::variables::{Unset, substitute};
use crate::commands::sql::Client;

pub(super) const PROJECT_FILE: &str = "project.toml";
const TESTS: &str = "tests";
/// The file in `tests` that runs in each test before the project is applied.
const SETUP_FILE: &str = "setup.sql";

pub(super) struct Folder {
    root: PathBuf,
    name: String,
    /// All files, with the values of the variables.
    script: String,
    lines: Vec<Line>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ProjectFile {
    name: String,
}

/// A line of a file as it was written, and so without secrets from the environment.
struct Line {
    /// The number of characters that the script has before it.
    start: usize,
    location: String,
    text: String,
}

impl Folder {
    pub fn read(root: &Path, unset: Unset) -> anyhow::Result<Self> {
        let path = root.join(PROJECT_FILE);
        let text = std::fs::read_to_string(&path).with_context(|| {
            format!(
                "can't read {}; create it with the line name = \"NAME\", or use `daybook dump --folder`",
                path.display()
            )
        })?;
        let ProjectFile { name } = toml::from_str(&text).with_context(|| format!("{} is invalid", path.display()))?;

        let mut folder = Self { root: root.to_owned(), name, script: String::new(), lines: Vec::new() };
        let mut characters = 0;
        for path in sql_files(root, Some(&root.join(TESTS)))? {
            let text = std::fs::read_to_string(&path).with_context(|| format!("can't read {}", path.display()))?;
            let file_start = folder.script.len();
            // The last statement of a file needs no semicolon.
            for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines().chain([";"])) {
                let location = format!("{}:{number}", path.display());
                let code = included(line, &path, &folder.script[file_start..]).context(location.clone())?;
                let substituted = match code {
                    Some(code) => code,
                    None => substitute(line, unset, &|name| std::env::var(name).ok()).context(location.clone())?,
                } + "\n";
                folder.lines.push(Line { start: characters, location, text: line.to_owned() });
                characters += substituted.chars().count();
                folder.script += &substituted;
            }
        }
        Ok(folder)
    }

    /// Runs `APPLY PROJECT` with `options`, such as `DRY RUN`.
    pub fn run(&self, client: &mut Client, options: &str) -> anyhow::Result<Vec<Change>> {
        let quote = (0..).map(|number| format!("$project{number}$")).find(|quote| !self.script.contains(quote));
        let quote = quote.expect("a script cannot contain every quote");
        let head = format!("APPLY PROJECT {} {options} AS {quote}", quote_identifier(&self.name));

        client.execute("SET search_path = public", None)?;
        client.execute("SET TIME ZONE 'UTC'", None)?;
        let rows = client.rows(&format!("{head}{}{quote}", self.script));
        let rows = rows.map_err(|error| self.located(error, head.chars().count()))?;

        let change = |row: Vec<Option<String>>| {
            let [action, kind, name, detail, loss] = <[_; 5]>::try_from(row).ok()?.map(Option::unwrap_or_default);
            Some(Change { action, kind, name, detail, loss })
        };
        rows.into_iter()
            .map(change)
            .collect::<Option<_>>()
            .context("the server has returned other columns than expected")
    }

    /// The setup file, if there is one, and the tests.
    pub fn test_files(&self) -> anyhow::Result<(Option<PathBuf>, Vec<PathBuf>)> {
        let dir = self.root.join(TESTS);
        let mut tests = if dir.exists() { sql_files(&dir, None)? } else { Vec::new() };
        let setup = tests.extract_if(.., |path| *path == dir.join(SETUP_FILE)).next();
        Ok((setup, tests))
    }

    /// `offset` is the number of characters that the statement has before the script.
    fn located(&self, error: anyhow::Error, offset: usize) -> anyhow::Error {
        let Some(refusal) = error.downcast_ref::<ServerError>() else { return error };
        let position = refusal.position.and_then(|position| position.checked_sub(offset + 1));
        let line = position.and_then(|position| self.lines.iter().rfind(|line| line.start <= position));
        explained(refusal, line.map(|line| (&line.location[..], &line.text[..])))
    }
}

/// An error of the server, with the location and the text of the line that has caused it.
pub(super) fn explained(error: &ServerError, line: Option<(&str, &str)>) -> anyhow::Error {
    let mut text = match line {
        Some((location, line)) => format!("{location}: {}\n  {}", error.message, line.trim()),
        None => error.message.clone(),
    };
    for (label, part) in [("DETAIL", &error.detail), ("HINT", &error.hint)] {
        text.extend(part.iter().map(|part| format!("\n{label}:  {part}")));
    }
    anyhow!(text)
}

/// The SQL files in `dir` and below it, sorted by their paths. Hidden files and folders, and the packages of npm, are omitted.
fn sql_files(dir: &Path, omitted: Option<&Path>) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).with_context(|| format!("can't list {}", dir.display()))? {
        let entry = entry.with_context(|| format!("can't list {}", dir.display()))?;
        let path = entry.path();
        let name = entry.file_name();
        if name.as_encoded_bytes().starts_with(b".") || name == "node_modules" || Some(&*path) == omitted {
            continue;
        }

        if path.is_dir() {
            found.extend(sql_files(&path, omitted)?);
        } else if path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("sql")) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}
