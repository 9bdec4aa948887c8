//! `member.toml`, the file with what a member must remember outside the log (`docs/formats/data-dir.md`).
//!
//! Some facts are needed before the log is open, or concern only this directory. Examples are the cluster's secret, the
//! addresses of the other members, and the step that an interrupted join, recovery or promotion has reached. Because of
//! the secret, only the owner of the file can read it.
//!
//! The *member port* is the port on which the members talk to each other. Shard 0 is the main log, which every member
//! has. A *standby* is a member without a vote in another region.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use daybook_world::{read_durable, write_durably};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{PromotionId, TimelineChange};

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Remembered {
    pub secret: Option<String>,
    /// The advertised address of the member port.
    pub address: String,
    /// Whether this node has joined another, or was joined.
    pub in_cluster: bool,
    /// It has joined with an empty directory or has lost a replica, and has not been ready since.
    pub awaits_copies: bool,
    pub removed: bool,
    /// The value of `cluster.rejoin_id` with which this node has last joined or caught up.
    pub rejoin_id: Option<String>,
    /// `daybook cluster recover` has begun and not ended.
    pub recovering: bool,
    /// Set if a comparison of hashes has shown that this member's state differs from that of a majority: the member
    /// ports of that majority, from which it copies a snapshot, and the last applied LSN.
    pub replace_state_from: Vec<String>,
    pub replace_state_at: u64,
    /// The incarnation of an unfinished join, so that a retry gets the same node id.
    pub joining_as: Option<u32>,
    /// The last value of `cluster.join`. It is needed until this node has the current list of members.
    pub joined_at: Vec<String>,
    /// The member ports of the other members, for a start that cannot read them from its state.
    pub peers: Vec<String>,
    /// The boot of the machine in which writes were acknowledged before their fsync. Cleared by an orderly stop.
    pub unsynced_boot: Option<String>,
    /// Acknowledged writes may be missing from the WAL. Cleared when the member has caught up.
    pub may_have_lost_writes: bool,
    /// Identifies the directory of shard 0 in its file system, so that a copy of it is recognized.
    pub directory: Option<String>,
    /// The LSN of the last request for a scavenge, which removes deleted events, that this member has completed.
    pub scavenged: u64,
    /// The latest *promotions* in the history of this directory, oldest first. In a promotion, the standbys in another
    /// region take over, and the entries that they lack are lost.
    pub promotions: Vec<PromotionId>,
    /// On a member that may vote: the member ports of those that could be promoted without it, and of the other voters.
    pub standbys: Vec<String>,
    pub voters: Vec<String>,
    /// Outside the primary region: a recent Unix time at which this member was up to date with a leader.
    pub up_to_date_at_ms: Option<i64>,
    /// The step that the member has reached on its way to the history of a promotion. It must complete this before it
    /// starts.
    pub timeline_change: Option<TimelineChange>,
    /// The ports of the last run, by the name of the listener.
    pub ports: BTreeMap<String, u16>,
}

pub struct MemberFile {
    directory: PathBuf,
    path: PathBuf,
    content: Mutex<Remembered>,
}

/// Why the file cannot be read or changed.
#[derive(Debug, Error)]
pub enum MemberFileError {
    #[error("can't read {path}: {cause}")]
    Read { path: PathBuf, cause: io::Error },
    #[error(
        "{path} is damaged: {cause}; on a single node delete the file, in a cluster join again with an empty \
         directory"
    )]
    Damaged { path: PathBuf, cause: String },
    #[error("can't write {path}: {cause}")]
    Write { path: PathBuf, cause: io::Error },
    #[error(transparent)]
    Encode(#[from] toml::ser::Error),
}

impl Remembered {
    /// Records a start in the boot `boot`, and detects a restart of the machine after an unclean stop.
    pub fn note_start(&mut self, boot: String, syncs_always: bool) {
        self.may_have_lost_writes |= self.unsynced_boot.as_ref().is_some_and(|last| *last != boot);
        self.unsynced_boot = (!syncs_always).then_some(boot);
    }
}

impl MemberFile {
    /// Reads the file `name` in `directory`. A missing file counts as empty, but a damaged one is an error.
    pub fn read(directory: &Path, name: &str) -> Result<Self, MemberFileError> {
        let path = directory.join(name);
        let text = match read_durable(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            text => text.map_err(|cause| MemberFileError::Read { path: path.clone(), cause })?,
        };

        // The full error would quote a line, which can be the secret.
        let content = toml::from_str(&text)
            .map_err(|error| MemberFileError::Damaged { path: path.clone(), cause: error.message().to_owned() })?;
        Ok(Self { directory: directory.to_owned(), path, content: Mutex::new(content) })
    }

    pub fn get(&self) -> Remembered {
        self.content.lock().clone()
    }

    /// Makes a change durable. This blocks for three fsyncs, which happens a few times per run.
    ///
    /// A node outside a cluster does not depend on the file and must start on a full disk, so it only logs an error.
    pub fn update(&self, change: impl FnOnce(&mut Remembered)) -> Result<(), MemberFileError> {
        let mut content = self.content.lock();
        let mut changed = content.clone();
        change(&mut changed);

        let path = &self.path;
        if changed != *content
            && let Err(error) = self.write(path, &toml::to_string(&changed)?)
        {
            if changed.in_cluster {
                return Err(MemberFileError::Write { path: path.clone(), cause: error });
            }
            tracing::warn!(path = %path.display(), %error, "cannot write the member file");
        }
        *content = changed;
        Ok(())
    }

    fn write(&self, path: &Path, text: &str) -> io::Result<()> {
        write_durably(&self.directory, path, text, 0o600)
    }
}

/// Identifies this boot of the machine. Where the system has no such id, every start counts as a new boot.
pub fn boot_id() -> String {
    daybook_world::platform().boot_id().unwrap_or_else(|| rand::random::<u64>().to_string())
}

#[cfg(test)]
mod tests;
