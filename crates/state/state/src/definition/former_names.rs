//! When the names of sources and sinks were last dropped or renamed. The configuration file must not undo that.

use std::collections::BTreeMap;

use daybook_types::Lsn;
use daybook_types::codec::Codec;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

const FORMAT_VERSION: u8 = 1;
/// This limit is a rule of apply.
const NAMES_MAX: usize = 1024;

/// The latest names that a source or a sink has lost, or has taken by a rename.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct FormerNames {
    by_hash: BTreeMap<u64, Lsn>,
    /// Up to this entry, any other name can have changed too.
    forgotten: Lsn,
}

impl FormerNames {
    pub(crate) fn may_have_changed(&self, name: &str, since: Lsn) -> bool {
        *self.by_hash.get(&xxh3_64(name.as_bytes())).unwrap_or(&self.forgotten) > since
    }

    pub(crate) fn note(&mut self, name: &str, lsn: Lsn) {
        self.by_hash.insert(xxh3_64(name.as_bytes()), lsn);

        if self.by_hash.len() > NAMES_MAX {
            self.forgotten = self.by_hash.values().copied().min().unwrap_or(lsn);
            self.by_hash.retain(|_, changed| *changed > self.forgotten);
        }
    }
}
