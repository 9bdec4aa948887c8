//! `daybook plan`, `apply` and `test`, and `dump --folder`. They work on a project, which is a folder of SQL files.
//!
//! The server compares the project with its definitions, in the statement `APPLY PROJECT`. These commands only read the
//! files, and print the result.
//!
//! *Definitions* are the server's named SQL objects, such as tables, views, sources and sinks. `plan` shows what would
//! be created, replaced or dropped, and `apply` does it. `test` runs each file in the folder `tests` on a temporary
//! server.

mod expectation;
mod folder;
mod include;
mod test_file;
mod test_server;
mod variables;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use daybook_client::output::{Column, TextTable, counted, print_json, print_line};
use daybook_client::session::Session;
use serde::Serialize;

use self::folder::{Folder, PROJECT_FILE};
use self::test_file::TestFile;
use self::variables::Unset;
use super::sql::Client;
use crate::standard_error;

/// The key of the advisory lock that lets only one deployment run in a cluster. Its bytes are "daybook".
const DEPLOYMENT_LOCK: i64 = 0x0064_6179_626f_6f6b;

#[derive(Debug, Args)]
pub struct FolderArguments {
    /// The folder that has the file project.toml.
    #[arg(default_value = ".")]
    folder: PathBuf,
}

#[derive(Debug, Args)]
pub struct ApplyArguments {
    #[command(flatten)]
    project: FolderArguments,
    /// Also make the changes for which `plan` shows a loss.
    #[arg(long)]
    accept_loss: bool,
}

#[derive(Debug, Args)]
pub struct TestArguments {
    #[command(flatten)]
    project: FolderArguments,
    /// Run only the files whose path contains this text.
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
}

/// A row of the result of `APPLY PROJECT`.
#[derive(Serialize)]
struct Change {
    action: String,
    kind: String,
    name: String,
    detail: String,
    loss: String,
}

pub fn plan(session: &Session, arguments: &FolderArguments) -> anyhow::Result<()> {
    let folder = Folder::read(&arguments.folder, Unset::Fails)?;
    let changes = folder.run(&mut Client::new(session)?, "DRY RUN")?;

    let remark = match changes.iter().any(|change| !change.loss.is_empty()) {
        true => "Some of them lose data, so `daybook apply` needs --accept-loss.",
        false => "`daybook apply` makes them.",
    };
    print_changes(session, &changes, &format!("{} to make. {remark}", counted(changes.len() as u64, "change")))
}

pub fn apply(session: &Session, arguments: &ApplyArguments) -> anyhow::Result<()> {
    let folder = Folder::read(&arguments.project.folder, Unset::Fails)?;
    let mut client = Client::new(session)?;
    if arguments.accept_loss {
        client.execute("SET daybook.allow_data_loss = on", None)?;
    }

    let is_free = client.rows(&format!("SELECT pg_try_advisory_lock({DEPLOYMENT_LOCK})"))? == [[Some("t".to_owned())]];
    if !is_free {
        standard_error::write("waiting for another `daybook apply` to end\n");
        client.execute(&format!("SELECT pg_advisory_lock({DEPLOYMENT_LOCK})"), None)?;
    }

    let changes = folder.run(&mut client, "")?;
    print_changes(session, &changes, &format!("{} made.", counted(changes.len() as u64, "change")))
}

pub fn test(session: &Session, arguments: &TestArguments) -> anyhow::Result<()> {
    let folder = Folder::read(&arguments.project.folder, Unset::IsPlaceholder)?;
    let (setup, mut paths) = folder.test_files()?;
    if let Some(only) = &arguments.only {
        paths.retain(|path| path.to_string_lossy().contains(only.as_str()));
        ensure!(!paths.is_empty(), "no file in the folder tests has {only:?} in its path");
    }
    let setup = setup.map(|path| TestFile::read(&path)).transpose()?;

    let mut failures = BTreeMap::new();
    for path in &paths {
        let name = path.display().to_string();
        let outcome = TestFile::read(path).and_then(|test| test.run(&folder, setup.as_ref()));
        let failure = outcome.err().map(|error| format!("{error:#}"));
        if !session.is_json {
            print_line(
                &failure.as_ref().map_or(format!("ok      {name}"), |cause| format!("FAILED  {name}\n{cause}\n")),
            )?;
        }
        failures.insert(name, failure);
    }

    let failed = failures.values().flatten().count() as u64;
    let count = counted(paths.len() as u64, "test");
    if session.is_json {
        print_json(&failures)?;
    } else if paths.is_empty() {
        // Without tests, the statements can still be checked.
        TestFile::default().run(&folder, setup.as_ref())?;
        print_line("The definitions are valid, but the folder tests has no tests.")?;
    } else if failed == 0 {
        print_line(&format!("{count} passed."))?;
    }
    ensure!(failed == 0, "{failed} of {count} failed");
    Ok(())
}

/// Writes the definitions of the server to the new folder `root`.
pub fn dump(session: &Session, root: &Path) -> anyhow::Result<()> {
    let has_files = root.read_dir().is_ok_and(|mut files| files.next().is_some());
    ensure!(!has_files, "{} is not empty; name a new folder", root.display());

    let mut files = BTreeMap::<String, String>::new();
    let mut path = String::new();
    for line in Client::new(session)?.rows("SHOW DUMP AS PROJECT")?.into_iter().flatten().flatten() {
        match line.strip_prefix("-- file: ") {
            Some(next) => next.clone_into(&mut path),
            None => *files.entry(path.clone()).or_default() += &format!("{line}\n"),
        }
    }

    std::fs::create_dir_all(root).with_context(|| format!("can't create {}", root.display()))?;
    let name = root.canonicalize()?.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    files.insert(PROJECT_FILE.to_owned(), format!("name = {}\n", toml::Value::from(name)));
    for (path, text) in &files {
        let is_inside = Path::new(path).components().all(|part| matches!(part, std::path::Component::Normal(_)));
        ensure!(is_inside, "the server has named a file outside the folder: {path:?}");

        let path = root.join(path);
        let written = std::fs::create_dir_all(path.parent().unwrap_or(root)).and_then(|()| std::fs::write(&path, text));
        written.with_context(|| format!("can't write {}", path.display()))?;
    }

    if session.is_json {
        return print_json(&Vec::from_iter(files.keys()));
    }
    print_line(&format!("wrote {} to {}", counted(files.len() as u64, "file"), root.display()))?;
    let needed = Vec::from_iter(files.values().flat_map(|text| variables::names_in(text)));
    if needed.is_empty() {
        Ok(())
    } else {
        print_line(&format!("plan and apply need these variables: {}", needed.join(", ")))
    }
}

fn print_changes(session: &Session, changes: &[Change], summary: &str) -> anyhow::Result<()> {
    if session.is_json {
        return print_json(&changes);
    }
    if changes.is_empty() {
        return print_line("No changes. The server has the definitions of the project.");
    }

    let mut table = TextTable::new(&["ACTION", "KIND", "NAME", "DETAIL"].map(Column::Text));
    for Change { action, kind, name, detail, loss } in changes {
        let loss = if loss.is_empty() { String::new() } else { format!("LOSES {loss}") };
        let remarks = Vec::from_iter([detail.clone(), loss].into_iter().filter(|remark| !remark.is_empty()));
        table.row([action.clone(), kind.clone(), name.clone(), remarks.join("; ")]);
    }
    table.print()?;
    print_line(&format!("\n{summary}"))
}
