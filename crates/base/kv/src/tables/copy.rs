//! Copies the store of a view for another member or for a backup. It exports the tables of a directory as the entries
//! of [`crate::pages`], and builds a new directory from such entries.
//!
//! Tables get their numbers in the order of their first use, which can differ between members. An entry therefore names
//! its table. The first section has an empty name, and lists the tables, including those without entries.
//!
//! In the store, each key begins with the number of its table, and the table `NAMES` maps the names to these numbers. A
//! small store has only a *journal* of its commits. A large one has *runs*, which are sets of sorted files.
//!
//! `Tables` (`tables.rs`) is a set of named key-value tables in one directory, and `numbered` returns the one with a
//! number. An `Entry` of a copy has a key, a value and a *section*, which says to which table it belongs. A `Version`
//! lists the runs that make up the store, and `replace_journal` durably makes one the current state.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::{InternalValue, ValueType};

use super::buffer::Changes;
use super::run::Run;
use super::version::Version;
use super::{NAMES, NO_TABLE, TABLE_KEY_BYTES_MAX, Tables, TablesError, TablesOptions, commit_failed};
use crate::integrity::damaged;
use crate::pages::Entry;

impl Tables {
    /// All entries as of this moment, in order. The section of an entry is `prefix` and the name of its table.
    pub fn export(
        &self,
        prefix: &[u8],
    ) -> Result<impl Iterator<Item = Result<Entry, TablesError>> + Send + use<>, TablesError> {
        let snapshot = self.snapshot();
        let mut list = Vec::new();
        let mut tables = Vec::new();
        for stored in snapshot.numbered(NAMES).scan(&[]) {
            let (name, number) = stored?;
            let Ok(number) = <[u8; 2]>::try_from(&number[..]) else { continue };
            tables.push((Bytes::from([prefix, &name].concat()), snapshot.numbered(u16::from_be_bytes(number))));
            list.push(Ok(Entry { section: Bytes::copy_from_slice(prefix), key: name, value: Bytes::new() }));
        }

        let contents = tables.into_iter().flat_map(|(section, table)| {
            table.scan(&[]).map(move |stored| stored.map(|(key, value)| Entry { section: section.clone(), key, value }))
        });
        Ok(list.into_iter().chain(contents))
    }

    /// Builds the new directory `dir` from the entries of [`Self::export`], whose prefix had `prefix_bytes`. It is durable
    /// on return. Fails if the entries are not those of an export.
    ///
    /// The entries are already sorted, so they are written only once.
    pub fn import(dir: &Path, prefix_bytes: usize, entries: impl Iterator<Item = Entry>) -> Result<(), TablesError> {
        let tables = Self::open(dir, TablesOptions::default())?;
        let directory = &tables.writable()?.directory;
        let mut numbering = Numbering::default();
        let mut stored = entries.map(|entry| numbering.stored_form(prefix_bytes, entry));

        let mut first = Vec::new();
        let mut bytes = 0;
        while bytes <= directory.options.memtable_bytes_max {
            let Some(entry) = stored.next().transpose().map_err(commit_failed)? else {
                // All entries fit in the memory buffer. They are committed (durably, hence `true`) to the journal,
                // because a store without sorted files needs no open descriptor.
                return directory.commit(as_changes(&first).sort(), true).map_err(commit_failed);
            };
            bytes += (entry.key.user_key.len() + entry.value.len()) as u64;
            first.push(entry);
        }

        let all = first.into_iter().map(Ok).chain(stored);
        let run = Run::write(dir, &directory.options.cache, all).map_err(commit_failed)?;
        let version = Version { runs: vec![Arc::new(run)], ..Version::default() };
        directory.replace_journal(&mut directory.writer.lock(), version).map_err(commit_failed)
    }
}

/// Numbers the tables in the order of their names, so that the stored keys are in the order of the export.
#[derive(Default)]
struct Numbering {
    numbers: HashMap<Bytes, u16>,
    last_key: Bytes,
}

impl Numbering {
    fn stored_form(&mut self, prefix_bytes: usize, entry: Entry) -> lsm_tree::Result<InternalValue> {
        let invalid = |what: &str| lsm_tree::Error::from(damaged(format!("the copy has {what}")));
        let table = entry.section.get(prefix_bytes..).ok_or_else(|| invalid("an entry of another directory"))?;

        let (number, value) = if table.is_empty() {
            let number = u16::try_from(self.numbers.len() + 1).ok().filter(|number| *number != NO_TABLE);
            let number = number.ok_or_else(|| invalid("too many tables"))?;
            self.numbers.insert(entry.key.clone(), number);
            (NAMES, Bytes::copy_from_slice(&number.to_be_bytes()))
        } else {
            (*self.numbers.get(table).ok_or_else(|| invalid("an entry of a table that is not listed"))?, entry.value)
        };

        let key = Bytes::from([&number.to_be_bytes()[..], &entry.key].concat());
        if entry.key.len() > TABLE_KEY_BYTES_MAX || key <= self.last_key {
            return Err(invalid("a key that is too long or not in order"));
        }
        self.last_key = key.clone();
        Ok(InternalValue::from_components(key, value, 0, ValueType::Value))
    }
}

fn as_changes(entries: &[InternalValue]) -> Changes {
    let mut changes = Changes::default();
    for entry in entries {
        changes.push(&[], (&entry.key.user_key, Some(&entry.value)));
    }
    changes
}
