//! Records from which other topics the server has put data into a topic.
//!
//! Suppose that `INSERT INTO archive SELECT * FROM orders` has run, and that a customer is later erased from `orders`.
//! The erasure must follow the data to `archive`, or report that it cannot. So each topic has a list of the topics that
//! it is *derived from*, with the way in which the data got there. This file has that list, and the command that adds
//! to it.

use std::collections::BTreeMap;

use daybook_types::codec::{Codec, DecodeError, Reader, Writer};
use daybook_types::{Lsn, TopicId};

use crate::declare::EstimatedSize;

/// The files that one topic names. A nightly export with a date in its name would otherwise add paths without a limit.
const FILES_MAX: usize = 100;

/// Adds `from` to what a topic is derived from. It has no effect if the topic does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct NoteDerivation {
    pub topic: TopicId,
    pub from: DerivedFrom,
}

/// The topics from which a topic has data. They are identified by name, because tools replace a table by a new one with
/// the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DerivedFrom(BTreeMap<(String, Derivation), Lsn>);

/// How data has reached a topic. The numbers are disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Codec)]
pub enum Derivation {
    /// A SQL statement or a sink that appends has written it. No erasure can tell which records came from which.
    Copy = 0,
    /// A changelog or a sink writes the current rows of a view. While it exists, it can write them all again.
    Rows = 1,
    /// A share group has written dead letters, which name their records.
    Letters = 2,
    /// A source has captured the same table into both topics, under its own name and under one that a migration has used.
    SameTable = 3,
    /// The opposite direction: `COPY TO` has written data of the topic to a file, whose path is in the place of the name.
    /// The empty path stands for all files that exceed the limit.
    File = 4,
    /// A sink has appended events that name their causes in that topic. If an event can also have data of other records,
    /// the topic is listed as a [`Self::Copy`] too.
    Events = 5,
}

impl DerivedFrom {
    /// Adds a topic from which data was read. The reader had applied the log up to `read_at`, so only a later erasure
    /// can concern that data. Of several reads, the earliest one counts.
    pub fn add(&mut self, topic: &str, derivation: Derivation, read_at: Lsn) {
        let mut key = (topic.to_owned(), derivation);
        if derivation == Derivation::File && !self.0.contains_key(&key) && self.files().count() >= FILES_MAX {
            key.0.clear();
        }

        let known = self.0.entry(key).or_insert(read_at);
        *known = read_at.min(*known);
    }

    /// Adds all topics of `other`.
    pub fn add_all(&mut self, other: &Self) {
        other.iter().for_each(|(topic, derivation, read_at)| self.add(topic, derivation, read_at));
    }

    /// If the topic `gone` is among them, adds the topics from which that one was derived. Call it before `gone` is deleted.
    pub fn inherit(&mut self, gone: &str, earlier: &Self) {
        let direct = Vec::from_iter(self.iter().filter(|(topic, ..)| *topic == gone).map(|(_, last, _)| last));
        for last in direct {
            for (topic, first, read_at) in earlier.iter().filter(|(_, first, _)| *first != Derivation::File) {
                let are_letters = first == Derivation::Letters && last == Derivation::Letters;
                self.add(topic, if are_letters { Derivation::Letters } else { Derivation::Copy }, read_at);
            }
        }
    }

    /// Whether [`Self::add_all`] would change nothing.
    pub fn includes(&self, other: &Self) -> bool {
        other.0.iter().all(|(key, read_at)| self.0.get(key).is_some_and(|known| known <= read_at))
    }

    /// Removes the topics for which `stays` returns false.
    pub fn retain(&mut self, stays: impl Fn(&str) -> bool) {
        self.0.retain(|(topic, derivation), _| *derivation == Derivation::File || stays(topic));
    }

    /// The arguments of [`Self::add`], ordered by topic.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, Derivation, Lsn)> {
        self.0.iter().map(|((topic, derivation), read_at)| (topic.as_str(), *derivation, *read_at))
    }

    /// The paths of the files that have data of the topic, each with the LSN of [`Self::add`].
    pub fn files(&self) -> impl Iterator<Item = (&str, Lsn)> {
        self.iter().filter(|(_, derivation, _)| *derivation == Derivation::File).map(|(path, _, lsn)| (path, lsn))
    }

    /// Whether the server has put no data of any topic into the topic.
    pub fn is_empty(&self) -> bool {
        self.0.keys().all(|(_, derivation)| *derivation == Derivation::File)
    }
}

impl EstimatedSize for NoteDerivation {
    fn bytes(&self) -> usize {
        const FIXED_BYTES: usize = 13;
        self.from.iter().map(|(topic, ..)| FIXED_BYTES + topic.len()).sum()
    }
}

/// A map whose keys must ascend.
impl Codec for DerivedFrom {
    fn write(&self, out: &mut Writer) {
        out.put(&self.0);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let all: Vec<((String, Derivation), Lsn)> = from.get()?;
        if !all.is_sorted_by(|earlier, later| earlier.0 < later.0) {
            return Err(DecodeError::Malformed);
        }
        Ok(Self(all.into_iter().collect()))
    }
}
