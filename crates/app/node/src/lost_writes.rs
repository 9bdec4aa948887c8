//! The file in which a member saves the writes that a promotion has lost (`docs/formats/lost-writes.md`).
//!
//! In a *promotion*, a standby takes over from a failed region, and lacks its last writes. When a member of that region
//! returns, it still has them, and saves them before it follows the new history. `daybook cluster lost-writes` shows or
//! replays them.
//!
//! They are found by comparing states, because the log no longer has them after a checkpoint or an erasure. The member
//! keeps them in one file for each promotion until the operator deletes it. Later erasures also apply to that file.
//!
//! This file has only the format: a `Summary`, then one frame for each record, and a frame with `None` as the end. Each
//! frame is a length and a value with a checksum (`seal`). `lost_writes/save.rs` finds the lost writes. An *erasure*
//! permanently removes the data of a person.

mod baseline;
mod erase;
mod facts;
mod save;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;
use daybook_record::Record;
use daybook_shard::snapshot::{seal, unseal};
use daybook_types::codec::{Codec, DecodeError, Reader, Writer};
use daybook_types::{Lsn, PartitionId, TimestampMs};
use serde::Serialize;

pub(crate) use self::baseline::Baseline;
pub(crate) use self::erase::maintain;
pub(crate) use self::save::save;

const DIRECTORY: &str = "lost-writes";
const EXTENSION: &str = "writes";

/// All that was lost in one promotion, except the records.
#[derive(Clone, Debug, Serialize, Codec)]
pub struct Summary {
    /// The last entry that the promotion has kept.
    pub kept_lsn: Lsn,
    pub kept_time_ms: TimestampMs,
    /// The last entry that this member had.
    pub last_lsn: Lsn,
    pub last_time_ms: TimestampMs,
    /// The data shards of which this member had no replica. Other members have their records.
    pub missing_shards: Vec<u32>,
    pub changes: Vec<LostChange>,
    /// The ids of the erasures that were lost, and are applied again.
    pub erasures: Vec<String>,
    /// The ids of all erasures that have been applied to the records of this file.
    #[serde(skip)]
    erased: BTreeSet<u128>,
}

/// A difference in the users, rights, topics, schemas or SQL definitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Codec)]
pub struct LostChange {
    /// `created`, `changed` or `removed`.
    pub action: String,
    pub object: String,
    /// The new value. Empty if it can contain a secret.
    pub value: String,
    /// The change may have taken away a right, which is now in force again.
    pub is_revocation: bool,
}

/// A record with the offset that it had in the lost timeline.
#[derive(Clone, Debug)]
pub struct LostRecord {
    pub topic: String,
    pub partition: PartitionId,
    /// False if its transaction had not ended. The records of aborted transactions are not saved.
    pub is_committed: bool,
    pub record: Record,
}

/// An open file of lost writes. It yields the records, in the order of each partition.
pub struct LostWrites {
    pub path: PathBuf,
    pub summary: Summary,
    file: BufReader<File>,
}

/// Writes a file that appears only when it is complete.
struct FileWriter {
    path: PathBuf,
    file: BufWriter<File>,
}

/// The files in the data directory `data`, oldest first. Its server may be running.
pub fn files(data: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(data.join(DIRECTORY)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == EXTENSION));
    paths.sort();
    Ok(paths)
}

/// Deletes all files in the data directory `data`, including one that is being written.
pub fn delete(data: &Path) -> io::Result<()> {
    if data.join(DIRECTORY).try_exists()? {
        fs::remove_dir_all(data.join(DIRECTORY))?;
    }
    File::open(data)?.sync_all()
}

impl LostWrites {
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let open = || {
            let mut file = BufReader::new(File::open(path)?);
            let summary = read_frame(&mut file)?;
            anyhow::Ok(Self { path: path.to_owned(), summary, file })
        };
        open().with_context(|| format!("can't read {}", path.display()))
    }

    /// Reads the next lost record from the file, or returns `None` at its end.
    pub fn next_record(&mut self) -> anyhow::Result<Option<LostRecord>> {
        read_frame(&mut self.file).with_context(|| format!("can't read {}", self.path.display()))
    }
}

impl FileWriter {
    fn create(path: PathBuf, summary: &Summary) -> io::Result<Self> {
        let file = BufWriter::new(File::create(path.with_extension("new"))?);
        let mut writer = Self { path, file };
        writer.write_frame(summary)?;
        Ok(writer)
    }

    fn push(&mut self, record: LostRecord) -> io::Result<()> {
        self.write_frame(&Some(record))
    }

    /// Makes the file durable under its name.
    fn finish(mut self) -> io::Result<()> {
        self.write_frame(&None::<LostRecord>)?;
        self.file.flush()?;
        self.file.get_ref().sync_all()?;

        fs::rename(self.path.with_extension("new"), &self.path)?;
        self.path.ancestors().skip(1).take(2).try_for_each(|directory| File::open(directory)?.sync_all())
    }

    fn write_frame(&mut self, value: &impl Codec) -> io::Result<()> {
        let sealed = seal(|out| out.put(value));
        self.file.write_all(&u32::try_from(sealed.len()).map_err(io::Error::other)?.to_be_bytes())?;
        self.file.write_all(&sealed)
    }
}

impl Drop for FileWriter {
    fn drop(&mut self) {
        let _ = fs::remove_file(self.path.with_extension("new"));
    }
}

impl Codec for LostRecord {
    fn write(&self, out: &mut Writer) {
        out.put(&self.topic);
        out.put(&self.partition);
        out.put(&self.is_committed);
        out.put(&self.record.offset);
        out.put(&self.record.timestamp);
        out.put(&self.record.key);
        out.put(&self.record.value);
        out.put(&self.record.headers);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            topic: from.get()?,
            partition: from.get()?,
            is_committed: from.get()?,
            record: Record {
                offset: from.get()?,
                timestamp: from.get()?,
                key: from.get()?,
                value: from.get()?,
                headers: from.get()?,
            },
        })
    }
}

fn read_frame<T: Codec>(file: &mut impl Read) -> anyhow::Result<T> {
    let mut length = [0; 4];
    file.read_exact(&mut length)?;
    let mut sealed = Vec::new();
    file.take(u32::from_be_bytes(length).into()).read_to_end(&mut sealed)?;
    Ok(unseal(sealed.into())?.get()?)
}
