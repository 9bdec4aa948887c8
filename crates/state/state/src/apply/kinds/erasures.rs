//! Applies the command `Erase`, and saves the erasures in checkpoints.
//!
//! An *erasure* is a set of rules that select records, usually those of one person. The state machine (*apply*) reads
//! no records, and only completes and stores the rules. Readers then omit the selected data, and each member rewrites
//! its files.
//!
//! For example, a rule selects the key `ann` in the topic `customers`, whose partition ends at offset 500. `erase` sets
//! the rule's `ends` to 500, so later records with that key stay. It also adds rules for the topics that have copies:
//! *dead letters*, which are records that could not be delivered, and events that a sink has appended because of these
//! records.
//!
//! A write can have read `customers` before the erasure, and arrive after it. It would bring the data back, so the code
//! that applies such a write first asks `refuse_after_erasure`.
//!
//! A *checkpoint* saves the state on disk as keys and values. `ErasuresKind` stores each erasure there under its
//! number. Erasures are only added, so `changed.erasures` just counts the last ones, which are not saved yet.

use std::sync::Arc;

use bytes::Bytes;
use daybook_command::Erase;
use daybook_kv::Space;
use daybook_record::erasure_rule::{Erasure, ErasureRule, Erasures};
use daybook_types::codec::DecodeError;
use daybook_types::{Lsn, TimestampMs, TopicId};
use tokio::sync::watch;

use crate::apply::kind::MapKind;
use crate::apply::{DerivedState, Metadata, ShardState};

/// Of the erasures that cause one command to be refused, only this many of the latest wait for its removal from the WAL.
const FOLLOW_UPS_MAX: usize = 100;

pub(super) struct ErasuresKind;

impl DerivedState {
    pub fn erasures(&self) -> Arc<Erasures> {
        Arc::clone(&self.erasures.borrow())
    }

    pub fn watch_erasures(&self) -> watch::Receiver<Arc<Erasures>> {
        self.erasures.subscribe()
    }
}

impl ShardState {
    /// Returns the LSN of the erasure, which is the original one for a repeated command. The erasure waits in
    /// `erasures_of_entry` until [`Self::publish_erasures`] is called at the end of the entry.
    pub(crate) fn erase(&mut self, lsn: Lsn, time: TimestampMs, Erase(asked): &Erase) -> Lsn {
        if let Some(known) = self.derived.erasures().get(asked.id) {
            return known.lsn;
        }
        if self.changed.erasures_of_entry.iter().any(|known| known.id == asked.id) {
            return lsn;
        }

        // An erasure that is repeated after a restore already has its original time.
        let time = if asked.time == TimestampMs(0) { time } else { asked.time };
        let mut erasure = Erasure { lsn, time, ..asked.clone() };
        erasure.rules.iter_mut().for_each(|rule| self.set_ends(rule));
        self.add_rules_for_caused_events(&mut erasure.rules);
        self.add_rules_for_letters(&mut erasure.rules);

        self.changed.erasures_of_entry.push(erasure);
        lsn
    }

    /// Whether the command at `lsn` must be refused, because it has data that was read from `topic` before an erasure.
    /// The WAL has that data in spite of the refusal, so the erasure gets a *follow-up*: a further erasure at `lsn`,
    /// which is finished only when the WAL files up to there are gone.
    pub(crate) fn refuse_after_erasure(&mut self, lsn: Lsn, time: TimestampMs, topic: TopicId, read_at: Lsn) -> bool {
        if self.changed.erasures_of_entry.iter().any(|erasure| erasure.concerns(topic)) {
            return true;
        }
        let erasures = self.derived.erasures();
        if erasures.last_of(topic) <= read_at {
            return false;
        }

        let later = erasures.iter().rev().take_while(|erasure| erasure.lsn > read_at);
        for erasure in later.filter(|erasure| erasure.concerns(topic)).take(FOLLOW_UPS_MAX) {
            self.erase(lsn, time, &Erase(erasure.for_refused_entry(lsn)));
        }
        true
    }

    fn set_ends(&self, rule: &mut ErasureRule) {
        let catalog = self.derived.catalog();
        let ids = catalog.topic_by_id(rule.topic).into_iter().flat_map(|topic| topic.partition_ids());
        let ends = ids.map(|id| self.partitions.get(&id).map(|found| found.stored().end).unwrap_or_default());
        rule.ends = match rule.ends.is_empty() {
            true => ends.collect(),
            // After a restore, the later offsets belong to other records.
            false => ends.zip(&rule.ends).map(|(end, given)| end.min(*given)).collect(),
        };
    }

    /// A sink can append its first event while an erasure is being proposed, so only apply knows all topics with such events.
    fn add_rules_for_caused_events(&self, rules: &mut Vec<ErasureRule>) {
        let catalog = self.derived.catalog();
        let needed = Vec::from_iter(rules.iter().flat_map(|rule| catalog.rules_for_caused_events(rule)));
        for mut new in needed {
            if !rules.iter().any(|known| known.has_selectors_of(&new)) {
                self.set_ends(&mut new);
                rules.push(new);
            }
        }
    }

    /// A topic can receive its first dead letter while an erasure is being proposed, so only apply knows all such topics.
    fn add_rules_for_letters(&self, rules: &mut Vec<ErasureRule>) {
        let catalog = self.derived.catalog();
        for number in 0..rules.len() {
            for topic in catalog.letter_topics(&rules[number].topic_name) {
                let mut new = rules[number].for_letters(topic.id, topic.name.as_str());
                let is_same = |known: &ErasureRule| {
                    known.topic == new.topic && known.letters_of == new.letters_of && known.hashes == new.hashes
                };
                if !rules.iter().any(is_same) {
                    self.set_ends(&mut new);
                    rules.push(new);
                }
            }
        }
    }

    /// Progress is measured in LSNs, so readers must see all erasures of an entry together.
    pub(crate) fn publish_erasures(&mut self) {
        let new = std::mem::take(&mut self.changed.erasures_of_entry);
        self.changed.erasures += new.len();
        if !new.is_empty() {
            self.derived.erasures.send_modify(|all| {
                self.derived.note_change(Metadata::Erasures);
                new.into_iter().for_each(|erasure| Arc::make_mut(all).push(erasure));
            });
        }
    }
}

impl MapKind for ErasuresKind {
    const NAME: &'static str = "erasures";
    const SPACE: Space = Space::Erasures;
    type Key = u64;

    fn restore_value(state: &mut ShardState, _: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        let erasure = Erasure::decode(value)?;
        state.derived.erasures.send_modify(|all| Arc::make_mut(all).push(erasure));
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let all = state.derived.erasures();
        let new = all.iter().enumerate().rev().take(std::mem::take(&mut state.changed.erasures));
        new.map(|(number, erasure)| (number as u64, Some(erasure.encode()))).collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for (number, erasure) in state.derived.erasures().iter().enumerate() {
            visit(number as u64, erasure.encode());
        }
    }
}
