//! The progress of each source: its last step number, and data that only its engine interprets.
//!
//! Invariant: steps are applied in order, each once. A step's command contains its records, so they are written exactly
//! once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use daybook_codec::DecodeError;
use daybook_command::AdvanceRefusal;
use daybook_types::Lsn;

use crate::CompleteTopics;

const FORMAT_VERSION: u8 = 1;
const VERSION_WITH_TOPICS: u8 = 2;

/// The progress of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// 0: before the first.
    pub step: u64,
    pub body: Bytes,
    /// `None` if no step has named them.
    pub complete: Option<Arc<CompleteTopics>>,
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

    /// The source that writes the changes of a table to `topic`.
    pub fn capturing(&self, topic: &str) -> Option<&str> {
        self.all().find_map(|(source, progress)| progress.complete.as_ref()?.is_captured(topic).then_some(source))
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
        self.take_step(source, step).body = Bytes::copy_from_slice(body);
    }

    /// Follows the [`Self::advance`] of the step at `lsn` that names the complete topics.
    pub fn set_complete(&mut self, source: &str, topics: &[String], copying: &[String], lsn: Lsn) {
        let Some(progress) = self.by_name.get_mut(source) else { return };
        Arc::make_mut(progress.complete.get_or_insert_default()).set(topics, copying, lsn);
    }

    /// Applies a step that was checked and leaves the body unchanged.
    pub fn count_step(&mut self, source: &str, step: u64) {
        self.take_step(source, step);
    }

    fn take_step(&mut self, source: &str, step: u64) -> &mut Progress {
        let progress = self.by_name.entry(source.to_owned()).or_default();
        assert_eq!(step, progress.step + 1, "the steps of a source are applied in order, each once");

        progress.step = step;
        self.changed.insert(source.to_owned());
        progress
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
    /// Whether `topic` had all rows of its table at `lsn`, as far as the source has reported it.
    pub fn is_complete(&self, topic: &str, lsn: Lsn) -> bool {
        self.complete.as_ref().map_or(self.step > 0, |complete| complete.contains(topic, lsn))
    }

    pub fn encode(&self) -> Bytes {
        daybook_codec::encode(if self.complete.is_some() { VERSION_WITH_TOPICS } else { FORMAT_VERSION }, |out| {
            out.u64(self.step);
            self.complete.iter().for_each(|complete| complete.write(out));
            out.raw(&self.body);
        })
    }

    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let has_topics = bytes.first() == Some(&VERSION_WITH_TOPICS);
        daybook_codec::decode(bytes, if has_topics { VERSION_WITH_TOPICS } else { FORMAT_VERSION }, |from| {
            let step = from.u64()?;
            let complete = has_topics.then(|| CompleteTopics::read(from).map(Arc::new)).transpose()?;
            Ok(Self { step, complete, body: from.rest() })
        })
    }
}

#[cfg(test)]
mod tests;
