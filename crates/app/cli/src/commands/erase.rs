//! `daybook erase` permanently removes the records of people from a topic, and from everything that was derived from
//! it.
//!
//! *Selectors*, such as keys or headers, say which records. The server then cleans its files in the background.
//! `daybook erasure` shows the state of each *place* that can hold the data, such as a view or the bucket. It can also
//! export all erasures to a file, so that the restore of an older backup repeats them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use daybook_client::http::{Client, Target};
use daybook_client::output::Column::{Number, Text};
use daybook_client::output::{TextTable, counted, print_json, print_line, printable, time_text};
use daybook_client::session::Session;
use daybook_node::{EraseAnswer, EraseRequest, ErasureReport, ExportedErasures, HeaderSelector, OffsetSelector};
use serde_json::json;

const PATH: &str = "/erasures";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long `--wait` continues while the server does not answer.
const OUTAGE_MAX: Duration = Duration::from_secs(120);
/// The shortest time between two lines that say what `--wait` waits for.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub struct EraseArguments {
    /// Erase in this topic, and in everything that is derived from it. This cannot be undone.
    #[arg(long)]
    topic: String,
    /// Return only when the erasure has finished everywhere. The report then says whether data remains.
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
    #[command(flatten)]
    selectors: Selectors,
    #[command(flatten)]
    choices: Choices,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Which records (repeat and combine these to erase many people)")]
#[group(required = true, multiple = true)]
struct Selectors {
    /// The records with this key, or the stream with this name.
    #[arg(long)]
    key: Vec<String>,
    /// The records with this key, for a key that is not text.
    #[arg(long, value_name = "BASE64")]
    key_base64: Vec<String>,
    /// A file with one key in each line; - is standard input.
    #[arg(long, value_name = "FILE")]
    keys_from: Vec<PathBuf>,
    /// The records with this header.
    #[arg(long, value_name = "NAME=VALUE", value_parser = header)]
    header: Vec<HeaderSelector>,
    /// The events with this tag.
    #[arg(long)]
    tag: Vec<String>,
    /// One record.
    #[arg(long, value_name = "PARTITION:OFFSET", value_parser = offset)]
    offset: Vec<OffsetSelector>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "How")]
struct Choices {
    /// Keep the records, and set these JSON fields to null: '$.name,$.address.street'.
    #[arg(long, value_name = "PATHS", value_delimiter = ',')]
    fields: Vec<String>,
    /// Build this view again, although retention has removed a part of its input; may be repeated.
    #[arg(long, value_name = "VIEW")]
    rebuild: Vec<String>,
    /// Leave the state of this view unchanged, including what it has of the erased data; may be repeated.
    #[arg(long, value_name = "VIEW")]
    keep: Vec<String>,
    /// Delete all earlier restore points in the bucket, instead of waiting until they expire.
    #[arg(long)]
    now: bool,
    /// State that the database no longer has the data, although the source skips such changes.
    #[arg(long)]
    assume_deleted: bool,
    /// Only count the records, and show what would happen.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
pub struct ErasureArguments {
    #[command(subcommand)]
    command: ErasureCommand,
}

#[derive(Debug, Subcommand)]
enum ErasureCommand {
    /// List all erasures.
    List,
    /// Show the state of an erasure in each place that can hold the data, such as a view, a sink or the bucket.
    Describe {
        /// The number of the erasure, as `daybook erase` and `daybook erasure list` print it.
        lsn: u64,
        /// Return only when the erasure has finished everywhere. The report then says whether data remains.
        #[arg(long)]
        wait: bool,
    },
    /// Write all erasures to a file, so that `daybook restore --erasures` can repeat them in an older backup.
    Export {
        /// The file to write. An earlier export in it is replaced.
        file: PathBuf,
    },
}

pub fn run(session: &Session, arguments: EraseArguments) -> anyhow::Result<()> {
    let client = Client::new(session)?;
    erase(session, &client, &request(arguments.topic, arguments.selectors, arguments.choices)?, arguments.wait)
}

pub fn run_erasure(session: &Session, arguments: ErasureArguments) -> anyhow::Result<()> {
    let client = Client::new(session)?;
    match arguments.command {
        ErasureCommand::List => list(session, &client),
        ErasureCommand::Describe { lsn, wait } => describe(session, &client, lsn, wait),
        ErasureCommand::Export { file } => export(session, &client, &file),
    }
}

fn describe(session: &Session, client: &Client, lsn: u64, waits: bool) -> anyhow::Result<()> {
    let mut report = client.get(&format!("{PATH}/{lsn}"))?;
    if waits {
        wait(client, &mut report)?;
    }
    if session.is_json { print_json(&report) } else { print_report(&report) }
}

fn request(topic: String, selectors: Selectors, choices: Choices) -> anyhow::Result<EraseRequest> {
    let Selectors { key: mut keys, key_base64: keys_base64, keys_from, header: headers, tag: tags, offset: offsets } =
        selectors;
    for file in keys_from {
        let text = if file == Path::new("-") { io::read_to_string(io::stdin()) } else { fs::read_to_string(&file) };
        let text = text.with_context(|| format!("can't read {}", file.display()))?;
        // Spreadsheets begin a file with a byte order mark.
        let lines = text.trim_start_matches('\u{feff}').lines();
        keys.extend(lines.filter(|line| !line.is_empty()).map(str::to_owned));
    }

    let Choices { fields, rebuild, keep, now, assume_deleted, dry_run } = choices;
    Ok(EraseRequest {
        topic,
        keys,
        keys_base64,
        headers,
        tags,
        offsets,
        fields,
        rebuild,
        keep,
        now,
        assume_deleted,
        dry_run,
    })
}

fn erase(session: &Session, client: &Client, request: &EraseRequest, waits: bool) -> anyhow::Result<()> {
    let mut answer: EraseAnswer = client.post_without_timeout(PATH, &serde_json::to_string(request)?)?;
    if !session.is_json {
        print_plan(&answer)?;
    }
    if let Some(report) = answer.erasure.as_mut().filter(|_| waits) {
        wait(client, report)?;
    }

    match &answer.erasure {
        _ if session.is_json => print_json(&answer),
        Some(report) => print_report(report),
        None => print_line("dry run: nothing was changed"),
    }
}

fn print_plan(answer: &EraseAnswer) -> anyhow::Result<()> {
    for found in &answer.found {
        let records = counted(found.records, "matching record");
        let tombstones = counted(found.tombstones, "tombstone");
        let tombstones = if found.tombstones > 0 { format!(", {tombstones} to write") } else { String::new() };
        print_line(&format!("topic {}: {records}{tombstones}", found.topic))?;
    }

    answer.effects.iter().try_for_each(|effect| print_line(&printable(effect)))?;
    answer.warnings.iter().try_for_each(|warning| print_line(&format!("warning: {}", printable(warning))))
}

fn wait(client: &Client, report: &mut ErasureReport) -> anyhow::Result<()> {
    let lsn = report.lsn;
    let mut answered = Instant::now();
    let mut shown = String::new();
    let mut shown_at = Instant::now();

    while let Some(place) = report.places.iter().find(|place| place.state == "waiting") {
        let line = printable(&format!("erasure {lsn} is waiting for {}: {}", place.place, place.reason));
        if line != shown && shown_at.elapsed() >= PROGRESS_INTERVAL {
            crate::standard_error::write(format!("{line}\n"));
            shown = line;
            shown_at = Instant::now();
        }

        std::thread::sleep(POLL_INTERVAL);
        match client.get(&format!("{PATH}/{lsn}")) {
            Ok(new) => {
                *report = new;
                answered = Instant::now();
            }
            Err(error) if error.is_retriable() && answered.elapsed() < OUTAGE_MAX => {}
            Err(error) => return Err(error).context(format!("erasure {lsn} continues, but its state is not known")),
        }
    }
    Ok(())
}

fn print_report(report: &ErasureReport) -> anyhow::Result<()> {
    let mut nodes: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for place in &report.places {
        let row = (state_text(&place.state, place.expires_ms), &place.place, &place.reason);
        nodes.entry(row).or_default().extend(place.node.map(|node| node.to_string()));
    }

    let mut table = TextTable::new(&[Text("PLACE"), Text("NODES"), Text("STATE"), Text("REASON")]);
    for ((state, place, reason), nodes) in nodes {
        table.row([printable(place), nodes.join(","), state, printable(reason)]);
    }
    table.print()?;

    let lsn = report.lsn;
    match report.finished {
        true if report.complete => print_line(&format!("erasure {lsn} is complete")),
        true if report.remains.is_empty() => {
            let state = state_text(&report.state, report.keys_expire_ms);
            print_line(&format!("erasure {lsn} has finished, and only the {state}"))
        }
        true => print_line(&printable(&format!(
            "erasure {lsn} has finished, but data can remain: {}",
            report.remains.join(", ")
        ))),
        false => {
            print_line(&format!("erasure {lsn} continues; follow it with `daybook erasure describe {lsn} --wait`"))
        }
    }
}

fn state_text(state: &str, expires_ms: Option<i64>) -> String {
    expires_ms.map_or_else(|| state.to_owned(), |time_ms| format!("{state} (expires {})", time_text(time_ms)))
}

fn list(session: &Session, client: &Client) -> anyhow::Result<()> {
    let reports: Vec<ErasureReport> = client.get_all(&Target::new(PATH))?;
    if session.is_json {
        return print_json(&reports);
    }

    let mut table =
        TextTable::new(&[Number("LSN"), Text("TIME"), Text("USER"), Text("TOPIC"), Text("STATE"), Text("FIELDS")]);
    for report in reports {
        let expires_ms = report.keys_expire_ms.filter(|_| report.finished && report.remains.is_empty());
        let state = state_text(&report.state, expires_ms);
        let user = printable(&report.user);
        let fields = printable(&report.fields.join(","));
        table.row([report.lsn.to_string(), time_text(report.time_ms), user, report.topic, state, fields]);
    }
    table.print()
}

fn export(session: &Session, client: &Client, path: &Path) -> anyhow::Result<()> {
    let bytes = client.post_bytes(&format!("{PATH}/export"), &[])?;
    let erasures = ExportedErasures::decode(bytes.clone().into()).context("can't read the answer")?.erasures;
    let count = erasures.len();
    let ids = BTreeSet::from_iter(erasures.iter().map(|erasure| erasure.id));

    if path.is_file()
        && let Ok(Ok(earlier)) = fs::read(path).map(|bytes| ExportedErasures::decode(bytes.into()))
    {
        ensure!(
            earlier.erasures.iter().all(|erasure| ids.contains(&erasure.id)),
            "{} has erasures that this server lacks, and was not replaced; if the server was restored without \
             --erasures, restore it again with that flag, and otherwise export to another file",
            path.display()
        );
    }
    replace_file(path, &bytes).with_context(|| format!("can't write {}", path.display()))?;

    match session.is_json {
        true => print_json(&json!({ "erasures": count })),
        false => print_line(&format!("exported {} to {}", counted(count as u64, "erasure"), path.display())),
    }
}

/// An earlier export stays valid until the new one is durable. Only the owner can read the file.
fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if fs::symlink_metadata(path).is_ok_and(|existing| !existing.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }

    let path = std::path::absolute(path)?;
    let dir = path.parent().unwrap_or(&path);
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(&path)?;
    File::open(dir)?.sync_all()
}

fn header(text: &str) -> anyhow::Result<HeaderSelector> {
    let (name, value) = text.split_once('=').context("use NAME=VALUE")?;
    Ok(HeaderSelector { name: name.to_owned(), value: value.to_owned() })
}

fn offset(text: &str) -> anyhow::Result<OffsetSelector> {
    let (partition, offset) = text.split_once(':').context("use PARTITION:OFFSET, such as 0:42")?;
    Ok(OffsetSelector { partition: partition.parse()?, offset: offset.parse()? })
}
