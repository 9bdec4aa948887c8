//! `daybook load` loads CSV, JSON or Parquet files into a table, which it creates if necessary.
//!
//! It is an ordinary SQL client, so the server checks rights and constraints as for any `COPY`. A first pass over the
//! files finds their columns. A second pass sends the rows in *chunks* of a few megabytes. Each chunk commits in one
//! transaction with the progress of its file, so an interrupted load continues where it stopped.

mod chunks;
mod csv;
mod infer;
mod input;
mod json;
mod parquet;
mod resume;
mod row;
mod target;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::mpsc;

use anyhow::Context;
use clap::Args;
use daybook_client::output::{counted, print_json, print_line};
use daybook_client::progress::{ProgressDisplay, Unit};
use daybook_client::session::Session;
use daybook_client::sql::ServerError;
use serde_json::json;

use self::chunks::{Chunk, Chunks};
use self::infer::FileColumn;
use self::input::{Input, ReadArguments};
use self::resume::{FileProgress, ProgressTable};
use self::target::{Target, TargetArguments};
use super::sql::Client;

#[derive(Debug, Args)]
pub struct LoadArguments {
    /// CSV, JSON lines, a JSON array or Parquet, also compressed with gzip or zstd; `-` is standard input.
    #[arg(value_name = "FILE", default_value = "-")]
    files: Vec<PathBuf>,

    #[command(flatten)]
    target: TargetArguments,

    #[command(flatten)]
    read: ReadArguments,

    /// Only print the CREATE TABLE statement for the files.
    #[arg(long)]
    dry_run: bool,

    /// Also load the rows that an earlier command has loaded from these files.
    #[arg(long)]
    again: bool,

    /// Load all rows or none, in one transaction. Earlier loads are ignored, and this one is not recorded.
    #[arg(long, conflicts_with = "again")]
    atomic: bool,
}

struct Load {
    client: Client,
    target: Target,
    /// `None` if the whole load is one transaction.
    progress: Option<ProgressTable>,
    loaded_rows: u64,
    skipped_rows: u64,
}

pub fn run(session: &Session, arguments: &LoadArguments) -> anyhow::Result<()> {
    let name = arguments.target.table_name(&arguments.files)?;
    if arguments.dry_run {
        let columns = infer::merge(&survey(arguments, true)?.1)?;
        return print_line(&format!("{};", arguments.target.create_statement(&name, &columns, false)?));
    }

    let mut client = Client::new(session)?;
    let existing = Target::find(&mut client, &name)?;
    let (inputs, columns) = survey(arguments, existing.is_none())?;

    let (target, created) = match existing {
        Some(target) => (target, None),
        None => {
            let statement = arguments.target.create(&mut client, &name, &infer::merge(&columns)?)?;
            if !session.is_json {
                eprintln!("{statement};");
            }
            (Target::find(&mut client, &name)?.context("another client has dropped the table")?, Some(statement))
        }
    };
    arguments.target.check(&target)?;

    let progress = (!arguments.atomic).then(|| ProgressTable::open(&mut client, &target)).transpose()?;
    if let Some(progress) = &progress {
        progress.forget_if_emptied(&mut client, &target, &inputs)?;
        if arguments.again {
            progress.forget(&mut client, &inputs)?;
        }
    }

    let mut load = Load { client, target, progress, loaded_rows: 0, skipped_rows: 0 };
    if let Err(error) = load.files(&inputs, &columns) {
        if !arguments.atomic && load.loaded_rows > 0 {
            let without = if arguments.again { " without --again" } else { "" };
            eprintln!("Stopped after {}. To continue, repeat the command{without}.", counted(load.loaded_rows, "row"));
        }
        return Err(error);
    }
    load.report(session.is_json, created.as_deref())
}

/// Opens the inputs and finds the columns of each.
fn survey(arguments: &LoadArguments, needs_types: bool) -> anyhow::Result<(Vec<Input>, Vec<Vec<FileColumn>>)> {
    let survey = |path: &PathBuf| {
        let input = Input::open(path, &arguments.read)?;
        infer::columns(&input, needs_types).map(|columns| (input, columns))
    };
    arguments.files.iter().map(|path| survey(path).with_context(|| input::label(path))).collect()
}

impl Load {
    fn files(&mut self, inputs: &[Input], columns: &[Vec<FileColumn>]) -> anyhow::Result<()> {
        if self.progress.is_none() {
            self.client.execute("BEGIN", None)?;
        }

        let mut bar = ProgressDisplay::new(Unit::Bytes, Some(inputs.iter().map(|input| input.bytes).sum()));
        let mut earlier_bytes = 0;
        for (input, columns) in inputs.iter().zip(columns) {
            let loaded = self.file(input, columns, &mut |read_bytes| bar.advance_to(earlier_bytes + read_bytes));
            loaded.map_err(|error| in_file(error, &input.label))?;
            earlier_bytes += input.bytes;
        }
        bar.finish();

        if self.progress.is_none() {
            self.client.execute("COMMIT", None)?;
        }
        Ok(())
    }

    fn file(&mut self, input: &Input, columns: &[FileColumn], on_read: &mut dyn FnMut(u64)) -> anyhow::Result<()> {
        let (copy, encodings) = self.target.copy_statement(columns, input.has_names())?;
        let mut chunks = Chunks::new(input.read()?, encodings)?;

        let mut progress = match &self.progress {
            Some(table) => Some(table.of_file(&mut self.client, input, chunks.first_row_hash)?),
            None => None,
        };
        if let Some(stored) = progress.as_ref().map(|progress| progress.stored) {
            chunks.skip(stored, on_read)?;
            self.skipped_rows += stored.rows;
        }

        // The next chunk is prepared while the server works.
        std::thread::scope(|scope| {
            let (sender, prepared) = mpsc::sync_channel(0);
            scope.spawn(move || {
                while let Some(chunk) = chunks.read().transpose()
                    && sender.send(chunk).is_ok()
                {}
            });

            for chunk in prepared {
                let chunk = chunk?;
                self.send(&copy, &chunk, progress.as_mut()).map_err(|error| chunk.locate(error, input.unit()))?;
                on_read(chunk.read_bytes);
            }
            Ok(())
        })
    }

    fn send(&mut self, copy: &str, chunk: &Chunk, progress: Option<&mut FileProgress>) -> anyhow::Result<()> {
        match progress {
            Some(progress) => progress.commit(&mut self.client, copy, chunk)?,
            None => _ = self.client.execute(copy, Some(&chunk.text))?,
        }
        self.loaded_rows += chunk.lines.len() as u64;
        Ok(())
    }

    fn report(&self, is_json: bool, created: Option<&str>) -> anyhow::Result<()> {
        let Self { target: Target { name, topic, .. }, loaded_rows, skipped_rows, .. } = self;
        if is_json {
            return print_json(&json!({
                "table": name, "topic": topic, "created": created, "rows": loaded_rows, "skipped_rows": skipped_rows,
            }));
        }

        if *skipped_rows > 0 {
            print_line(&format!(
                "Skipped {} of an earlier load. Use --again to load them again.",
                counted(*skipped_rows, "row")
            ))?;
        }
        print_line(&format!("Loaded {} into table {name} (topic {topic}).", counted(*loaded_rows, "row")))
    }
}

/// Adds the name of the input to an error. `main` prints an error of the server without its `anyhow` context, so the
/// name is also put into its message.
fn in_file(mut error: anyhow::Error, label: &str) -> anyhow::Error {
    if let Some(server) = error.downcast_mut::<ServerError>() {
        server.message = format!("{label}: {}", server.message);
    }
    error.context(label.to_owned())
}
