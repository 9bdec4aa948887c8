//! `daybook log search` finds a text in every file of a directory, or in every object of a bucket. An operator uses it
//! after an erasure, to verify that the data of a person is really gone.
//!
//! It uses no index and no list of valid files, so it also finds what the server regards as deleted. It changes nothing,
//! and never prints the content of a file.

mod scanner;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use daybook_client::output::Column::{Number, Text};
use daybook_client::output::{TextTable, counted, print_json, print_line, printable};
use daybook_client::session::Session;
use daybook_node::member::tier_options;
use daybook_settings::{BucketUrl, SettingValue};
use serde::Serialize;

use self::scanner::{Content, Scanner, TEXT_BYTES_MAX};
use crate::commands::backup::with_progress;
use crate::commands::config::TierFlags;

#[derive(Debug, Args)]
pub struct SearchArguments {
    /// What to find. Case matters.
    #[arg(value_name = "TEXT", required = true)]
    texts: Vec<String>,
    /// A data directory, a backup, or the tier.url of a server (s3://BUCKET/PREFIX).
    #[arg(long, value_name = "DIR", default_value = "./data")]
    data: PathBuf,
    #[command(flatten)]
    tier: TierFlags,
}

#[derive(Default, Serialize)]
struct Report {
    files: u64,
    bytes: u64,
    /// Files that a running server removed before they were read. Their content can have moved to a new file.
    vanished_files: u64,
    /// Whether the directory refers to a bucket.
    has_bucket: bool,
    matches: Vec<Match>,
}

#[derive(Serialize)]
struct Match {
    text: String,
    file: String,
    byte: u64,
    form: &'static str,
}

struct Search<'a> {
    texts: &'a [String],
    scanner: Scanner,
    progress: &'a mut dyn FnMut(u64),
    /// Links are followed, because the WAL can be on another device.
    visited: HashSet<PathBuf>,
    report: Report,
}

pub(super) fn run(session: &Session, arguments: &SearchArguments) -> anyhow::Result<()> {
    let texts = &arguments.texts;
    let location = arguments.data.display();
    let is_valid = |text: &String| (1..=TEXT_BYTES_MAX).contains(&text.len());
    ensure!(texts.iter().all(is_valid), "each text must have 1 to {TEXT_BYTES_MAX} bytes");

    let report = with_progress(|progress| {
        let scanner = Scanner::new(texts);
        let visited = HashSet::new();
        let mut search = Search { texts, scanner, progress, visited, report: Report::default() };
        match arguments.data.to_str().filter(|text| text.contains("://")) {
            Some(url) => search.bucket(url, &arguments.tier)?,
            None => search.tree(&arguments.data)?,
        }
        anyhow::Ok(search.report)
    })?;
    ensure!(report.files > 0, "{location} has no files; name a data directory, a backup or a bucket with --data");

    if session.is_json { print_json(&report) } else { print(&report) }?;
    let files: HashSet<_> = report.matches.iter().map(|found| &found.file).collect();
    ensure!(files.is_empty(), "the text is stored in {} of {location}", counted(files.len() as u64, "file"));
    Ok(())
}

fn print(report: &Report) -> anyhow::Result<()> {
    let mut table = TextTable::new(&[Text("TEXT"), Text("FORM"), Number("BYTE"), Text("FILE")]);
    for found in &report.matches {
        table.row([printable(&found.text), found.form.to_owned(), found.byte.to_string(), printable(&found.file)]);
    }
    if report.matches.is_empty() {
        print_line(&format!("not found in {}, {}", counted(report.files, "file"), counted(report.bytes, "byte")))?;
    } else {
        table.print()?;
    }

    if report.vanished_files > 0 {
        let files = counted(report.vanished_files, "file");
        print_line(&format!("{files} disappeared during the search; stop the server for a complete result"))?;
    }
    if report.has_bucket {
        print_line("this directory also has files in a bucket; search them with --data s3://BUCKET/PREFIX")?;
    }
    Ok(())
}

impl Search<'_> {
    fn bucket(&mut self, url: &str, tier: &TierFlags) -> anyhow::Result<()> {
        let url =
            BucketUrl::read(url).with_context(|| format!("the URL is not valid; use {}", BucketUrl::accepted()))?;

        for object in daybook_tier::all_objects(&url, &tier_options(&tier.resolve()?))? {
            match object? {
                Some((name, bytes)) => self.scan(&name, &bytes, bytes.len() as u64)?,
                None => self.report.vanished_files += 1,
            }
        }
        Ok(())
    }

    fn tree(&mut self, root: &Path) -> anyhow::Result<()> {
        let mut pending = vec![root.to_owned()];
        while let Some(path) = pending.pop() {
            match self.visit(&path, &mut pending) {
                Err(error) if error.kind() == ErrorKind::NotFound && path != root && !path.is_symlink() => {
                    self.report.vanished_files += 1;
                }
                result => result.with_context(|| format!("can't read {}", path.display()))?,
            }
        }
        Ok(())
    }

    fn visit(&mut self, path: &Path, pending: &mut Vec<PathBuf>) -> io::Result<()> {
        let metadata = fs::metadata(path)?;
        if metadata.is_file() {
            self.report.has_bucket |= path.extension().is_some_and(|extension| extension == "chunks");
            return self.scan(&path.display().to_string(), &File::open(path)?, metadata.len());
        }

        // Only root can read lost+found, and the server never writes there.
        if metadata.is_dir() && !path.ends_with("lost+found") && self.visited.insert(path.canonicalize()?) {
            let mut children = fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
            children.sort();
            pending.extend(children.into_iter().rev());
        }
        Ok(())
    }

    fn scan(&mut self, name: &str, content: &dyn Content, bytes: u64) -> io::Result<()> {
        for (text, (byte, form)) in self.scanner.scan(content, bytes)? {
            self.report.matches.push(Match { text: self.texts[text].clone(), file: name.to_owned(), byte, form });
        }

        self.report.files += 1;
        self.report.bytes += bytes;
        (self.progress)(bytes);
        Ok(())
    }
}
