//! Keeps a process from opening the store of one view twice, for example while a replaced view is still closing. Two
//! writers would destroy each other's files. So the process keeps a list of the open directories in memory.
//!
//! A file lock would need a descriptor for each directory. Other processes are excluded by the lock of the data directory.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// A reader can still have a table for a moment after its owner has closed the directory.
const WAIT_MAX: Duration = Duration::from_millis(200);

/// The device, the inode, and the id of the journal. A new directory can get the inode of a removed one that is still open.
type Identity = (u64, u64, Option<u64>);

static CLAIMED: Mutex<BTreeSet<Identity>> = Mutex::new(BTreeSet::new());
static RELEASED: Condvar = Condvar::new();

/// The right to use one directory. It is released when this value is dropped.
pub(super) struct Claim(Identity);

impl Claim {
    /// Without `journal_id`, this claims the right to create the journal. The *journal* is the file that lists the
    /// contents of a store, and has an id of its own.
    pub fn take(dir: &Path, journal_id: Option<u64>) -> fjall::Result<Self> {
        let metadata = dir.metadata()?;
        let identity = (metadata.dev(), metadata.ino(), journal_id);
        let mut claimed = CLAIMED.lock();
        RELEASED.wait_while_for(&mut claimed, |claimed| claimed.contains(&identity), WAIT_MAX);
        if claimed.insert(identity) { Ok(Self(identity)) } else { Err(fjall::Error::Locked) }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        CLAIMED.lock().remove(&self.0);
        RELEASED.notify_all();
    }
}
