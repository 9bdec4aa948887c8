//! Keeps a copy of a data directory from changing the objects of the original in the bucket.
//!
//! Each member publishes a *reference list* with the objects that it uses, and all others are deleted. If a copy that
//! was started for a test replaced that list, the original could lose segments. So a directory writes to the bucket
//! only if it is the *owner* of the list.
//!
//! A copy made with file tools has another inode number. A copy of the whole disk is detected when the bucket has a
//! reference list that this directory has not written.
//!
//! Each list has a sequence number and the random id of the process that wrote it, and the directory stores both before
//! it writes the list. An operator can override the check with the *take-over* file.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use daybook_shard::snapshot::{seal, unseal};
use daybook_types::codec::{DecodeError, Reader};

use crate::error::TierError;
use crate::local_files::{OWNERSHIP_FILES, TAKE_OVER_FILE, TIER_DIR, if_exists, replace};
use crate::references::ListId;

const PROCESSES_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct Ownership {
    /// No list of this member has a higher number.
    pub sequence: u64,
    /// The processes on this directory that may have written the valid list.
    processes: Vec<u64>,
    process: u64,
    is_copy: bool,
    inode: u64,
    shard_dir: PathBuf,
}

impl Ownership {
    pub fn read(shard_dir: &Path) -> Result<Self, TierError> {
        let inode = fs::metadata(shard_dir.join(TIER_DIR))?.ino();
        let decode =
            |mut from: Reader| Ok::<_, DecodeError>((from.u64()?, from.u64()?, from.list_to_end(Reader::u64)?));
        let [first, second] = OWNERSHIP_FILES.map(|name| if_exists(fs::read(shard_dir.join(name))));

        // Without an intact copy, the directory owns no list.
        let (stored_inode, sequence, processes) = [first?, second?]
            .into_iter()
            .filter_map(|bytes| unseal(bytes?.into()).and_then(decode).ok())
            .max_by_key(|(_, sequence, _)| *sequence)
            .unwrap_or((inode, 0, Vec::new()));
        let is_copy = stored_inode != inode;
        let shard_dir = shard_dir.to_owned();
        Ok(Self { sequence, processes, process: rand::random(), is_copy, inode, shard_dir })
    }

    /// Fails unless this directory may replace `current`, the valid list of its node. `is_other_bucket`: the directory
    /// refers to chunks, but the bucket has no list of any member. Returns whether another copy wrote `current`.
    pub fn check(&mut self, current: Option<ListId>, is_other_bucket: bool) -> Result<bool, TierError> {
        let take_over = self.shard_dir.join(TAKE_OVER_FILE);
        let is_foreign =
            current.is_some_and(|list| list.sequence > self.sequence || !self.processes.contains(&list.process));
        if take_over.exists() {
            self.is_copy = false;
            self.sequence = self.sequence.max(current.map_or(0, |list| list.sequence));
        } else if self.is_copy || is_foreign {
            return Err(TierError::CopiedDirectory { take_over });
        } else if is_other_bucket {
            return Err(TierError::OtherBucket { take_over });
        }
        self.processes.retain(|process| current.is_none_or(|list| list.process != *process));
        self.processes.extend(current.map(|list| list.process));
        Ok(is_foreign)
    }

    /// Reserves the name of the next list. This is durable first, because a request that fails can still take effect.
    pub fn next_list(&mut self, node: u32) -> Result<ListId, TierError> {
        self.sequence = self.sequence.saturating_add(1);
        if !self.processes.contains(&self.process) {
            self.processes.push(self.process);
            self.processes.drain(..self.processes.len().saturating_sub(PROCESSES_MAX));
        }
        let bytes = seal(|out| [self.inode, self.sequence].iter().chain(&self.processes).for_each(|n| out.u64(*n)));
        for name in OWNERSHIP_FILES {
            replace(&self.shard_dir, name, &bytes).map_err(|cause| TierError::File {
                verb: "write",
                path: name.into(),
                cause,
            })?;
        }
        Ok(ListId { node, sequence: self.sequence, process: self.process })
    }

    /// Removes the file that permits a takeover, so that it is used only once. Call it when the valid list in the
    /// bucket is this process's own.
    pub fn confirm(&self) -> std::io::Result<()> {
        if_exists(fs::remove_file(self.shard_dir.join(TAKE_OVER_FILE))).map(drop)
    }
}
