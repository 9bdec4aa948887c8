//! Lets `daybook load` continue after an interruption. The SQL table `daybook_loads` records how many rows of each file
//! are already in the topic of the target table. The rows are sent in *chunks*, each in its own transaction.
//!
//! A chunk commits together with the change of its file's row, and only if that row is unchanged. So neither a lost answer
//! nor a second command can load a row twice.

use anyhow::{Context, ensure};
use daybook_client::sql::ServerError;
use daybook_text::{quote_identifier, sqlstate};
use xxhash_rust::xxh3::xxh3_128;

use super::chunks::{Chunk, Prefix};
use super::input::Input;
use super::target::{Target, has_code, literal, select, topic_id};
use crate::commands::sql::Client;

const COLUMNS: &str = "id TEXT PRIMARY KEY, topic TEXT, topic_id TEXT, file TEXT, loaded_rows BIGINT, checksum BIGINT";
/// Attempts of a transaction that conflicts with other writers.
const ATTEMPTS_MAX: usize = 10;

#[derive(Clone)]
pub struct ProgressTable {
    name: String,
    topic: String,
    /// A topic that is created again has another id, and so no progress.
    topic_id: String,
}

pub struct FileProgress {
    pub stored: Prefix,
    table: ProgressTable,
    id: String,
    file: String,
}

impl ProgressTable {
    /// The table is in the schema of the target, so that the same access rule can cover both.
    pub fn open(client: &mut Client, target: &Target) -> anyhow::Result<Self> {
        let name = format!("{}.daybook_loads", quote_identifier(&target.schema));
        if Target::find(client, &name)?.is_none() {
            let created = client.execute(&format!("CREATE TABLE IF NOT EXISTS {name} ({COLUMNS})"), None);
            // Another load can have been faster.
            if created.is_err() && Target::find(client, &name)?.is_none() {
                created.map_err(with_advice)?;
            }
        }

        let topic = target.topic.clone();
        let id = topic_id(client, &topic)?
            .with_context(|| format!("topic {topic} does not exist, or this user may not write to it"))?;
        Ok(Self { name, topic, topic_id: id })
    }

    pub fn forget(&self, client: &mut Client, inputs: &[Input]) -> anyhow::Result<()> {
        client.execute(&format!("DELETE FROM {}", self.rows_of(inputs)), None).map(drop).map_err(with_advice)
    }

    /// Forgets all files of a table that has no rows. That can need a scan, so it is tested only if an input is known.
    pub fn forget_if_emptied(&self, client: &mut Client, target: &Target, inputs: &[Input]) -> anyhow::Result<()> {
        if client.rows(&format!("SELECT id FROM {}", self.rows_of(inputs))).map_err(with_advice)?.is_empty() {
            return Ok(());
        }

        // One statement sees either both the rows and the progress of another command, or neither.
        let name = &self.name;
        let id = literal(&self.topic_id);
        let table = &target.written;
        let delete = format!("DELETE FROM {name} WHERE topic_id = {id} AND NOT EXISTS (SELECT 1 FROM {table} LIMIT 1)");
        match client.execute(&delete, None) {
            // A load does not need the right to read its table.
            Err(error) if has_code(&error, sqlstate::INSUFFICIENT_PRIVILEGE) => Ok(()),
            result => result.map(drop),
        }
    }

    /// A file with another first row is a new file, even if it has the path of an earlier one.
    pub fn of_file(&self, client: &mut Client, input: &Input, first_row_hash: u64) -> anyhow::Result<FileProgress> {
        let file = path_literal(input);
        let id = format!("'{:032x}'", xxh3_128(format!("{} {first_row_hash} {file}", self.topic_id).as_bytes()));

        let query = format!("SELECT loaded_rows, checksum FROM {} WHERE id = {id}", self.name);
        let stored = match select(client, &query).map_err(with_advice)?.pop() {
            Some([rows, checksum]) => {
                Prefix { rows: rows.parse()?, checksum: checksum.parse::<i64>()?.cast_unsigned() }
            }
            None => Prefix::default(),
        };
        Ok(FileProgress { stored, table: self.clone(), id, file })
    }

    /// The table and the condition for the progress of these files.
    fn rows_of(&self, inputs: &[Input]) -> String {
        let files = Vec::from_iter(inputs.iter().map(path_literal)).join(", ");
        format!("{} WHERE topic_id = {} AND file IN ({files})", self.name, literal(&self.topic_id))
    }
}

impl FileProgress {
    pub fn commit(&mut self, client: &mut Client, copy: &str, chunk: &Chunk) -> anyhow::Result<()> {
        for _ in 1..ATTEMPTS_MAX {
            match self.try_commit(client, copy, chunk) {
                Err(error) if has_code(&error, sqlstate::SERIALIZATION_FAILURE) => {
                    _ = client.execute("ROLLBACK", None)?
                }
                result => return result,
            }
        }
        self.try_commit(client, copy, chunk)
    }

    fn try_commit(&mut self, client: &mut Client, copy: &str, chunk: &Chunk) -> anyhow::Result<()> {
        let tag = client.execute(&format!("BEGIN; {}", self.change_to(chunk.end)), None).map_err(with_advice)?;
        ensure!(tag.ends_with(" 1"), "another command is loading it; repeat this one when that has ended");

        client.execute(copy, Some(&chunk.text))?;
        client.execute("COMMIT", None)?;
        self.stored = chunk.end;
        Ok(())
    }

    /// A statement that changes no row if another command has changed the progress.
    fn change_to(&self, end: Prefix) -> String {
        let Self { table: ProgressTable { name, topic, topic_id }, id, file, .. } = self;
        let rows = end.rows;
        let checksum = end.checksum.cast_signed();

        match self.stored.rows {
            0 => {
                let values = format!("{id}, {}, {}, {file}, {rows}, {checksum}", literal(topic), literal(topic_id));
                format!("INSERT INTO {name} VALUES ({values}) ON CONFLICT DO NOTHING")
            }
            old => format!(
                "UPDATE {name} SET loaded_rows = {rows}, checksum = {checksum} WHERE id = {id} AND loaded_rows = {old}"
            ),
        }
    }
}

fn path_literal(input: &Input) -> String {
    literal(&input.path.to_string_lossy())
}

fn with_advice(mut error: anyhow::Error) -> anyhow::Error {
    if let Some(denied) =
        error.downcast_mut::<ServerError>().filter(|error| error.sqlstate == sqlstate::INSUFFICIENT_PRIVILEGE)
    {
        denied.hint =
            Some("the table daybook_loads records the progress; with --atomic, a load does not need it".to_owned());
    }
    error
}
