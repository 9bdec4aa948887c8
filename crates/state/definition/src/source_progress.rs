//! The progress of each source: its last step number, and data that only its engine interprets.
//!
//! Invariant: steps are applied in order, each once. A step's command contains its records, so they are written exactly
//! once.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use daybook_codec::DecodeError;
use daybook_command::AdvanceRefusal;

const FORMAT_VERSION: u8 = 1;

/// The progress of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// 0: before the first.
    pub step: u64,
    pub body: Bytes,
}

/// The progress of every source that has taken a step, by name.
#[derive(Clone, Debug, Default)]
pub struct SourceProgress {
    by_name: BTreeMap<String, Progress>,
    changed: BTreeSet<String>,
}

impl SourceProgress {
    pub fn get(&self, source: &str) -> Option<&Progress> {
        self.by_name.get(source)
    }

    /// Whether `step` comes next.
    pub fn check(&self, source: &str, step: u64) -> Result<(), AdvanceRefusal> {
        let last = self.get(source).map_or(0, |progress| progress.step);
        if step != last + 1 {
            return Err(AdvanceRefusal::OutOfStep { step, last });
        }
        Ok(())
    }

    /// Applies a step that was checked.
    pub fn advance(&mut self, source: &str, step: u64, body: &Bytes) {
        // Copy the body, so that a small slice does not keep the whole entry in memory.
        let progress = Progress { step, body: Bytes::copy_from_slice(body) };
        self.by_name.insert(source.to_owned(), progress);
        self.changed.insert(source.to_owned());
    }

    pub fn forget(&mut self, source: &str) {
        if self.by_name.remove(source).is_some() {
            self.changed.insert(source.to_owned());
        }
    }

    /// Restores a value from a checkpoint.
    pub fn restore(&mut self, source: String, progress: Progress) {
        self.by_name.insert(source, progress);
    }

    /// By name, ascending.
    pub fn all(&self) -> impl Iterator<Item = (&str, &Progress)> {
        self.by_name.iter().map(|(name, progress)| (name.as_str(), progress))
    }

    /// What changed since the last call; `None`: forgotten.
    pub fn take_changes(&mut self) -> Vec<(String, Option<Progress>)> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.map(|name| (name.clone(), self.by_name.get(&name).cloned())).collect()
    }
}

impl Progress {
    pub fn encode(&self) -> Bytes {
        daybook_codec::encode(FORMAT_VERSION, |out| {
            out.u64(self.step);
            out.raw(&self.body);
        })
    }

    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        daybook_codec::decode(bytes, FORMAT_VERSION, |from| Ok(Self { step: from.u64()?, body: from.rest() }))
    }
}

#[cfg(test)]
mod tests;
