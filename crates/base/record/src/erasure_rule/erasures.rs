//! Decides what is left of a record after all erasures of the log.
//!
//! An *erasure* has rules that select records by hashes, and removes them or some of their fields. Readers apply the
//! rules to each record until the files are rewritten, and the rewrite uses the same function. Erasures are never
//! deleted, so their hashes are indexed by topic, and the cost for one record does not grow with their number.
//!
//! A *selector* names records by one part, such as the key, and its *kind* says which part. A rule applies only below
//! its `ends`, which have one offset for each partition. A rule without `fields` removes the whole record. To find the
//! rules of a record, that part is hashed for each kind that occurs in the topic, with the rule's `salt`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use daybook_types::{Lsn, Offset, PartitionId, TopicId};
use uuid::Uuid;

use crate::erasure_rule::dead_letters::is_from_below;
use crate::erasure_rule::selector::SelectorHash;
use crate::erasure_rule::{Erasure, ErasureRule, NotJson, SelectorKind, is_letter_of, with_null_fields};
use crate::{Record, RecordChange};

/// All erasures that have been requested. None is ever removed, because a snapshot or a restore can bring back older
/// files.
#[derive(Clone, Debug, Default)]
pub struct Erasures {
    all: Vec<Arc<Erasure>>,
    by_id: BTreeMap<Uuid, usize>,
    topics: BTreeMap<TopicId, Arc<TopicRules>>,
}

#[derive(Clone, Debug, Default)]
struct TopicRules {
    last: Lsn,
    /// For each partition, the highest offset at which any rule ends.
    ends: Vec<Offset>,
    /// The kinds of selectors that occur, each with [`ErasureRule::salt`] and [`ErasureRule::letters_of`].
    kinds: BTreeSet<(TopicId, String, SelectorKind)>,
    /// The hashes of all selectors, each with the numbers of its erasure and its rule.
    hashes: BTreeSet<(SelectorHash, usize, usize)>,
}

impl Erasures {
    /// Adds the latest erasure.
    pub fn push(&mut self, erasure: Erasure) {
        let number = self.all.len();
        for (rule_number, rule) in erasure.rules.iter().enumerate() {
            let topic = Arc::make_mut(self.topics.entry(rule.topic).or_default());
            topic.last = erasure.lsn;
            topic.ends.resize(topic.ends.len().max(rule.ends.len()), Offset(0));
            topic.ends.iter_mut().zip(&rule.ends).for_each(|(highest, end)| *highest = Offset::max(*highest, *end));
            topic.kinds.extend(rule.kinds.iter().map(|kind| (rule.salt, rule.letters_of.clone(), kind.clone())));
            topic.hashes.extend(rule.hashes.iter().map(|hash| (*hash, number, rule_number)));
        }

        self.by_id.insert(erasure.id, number);
        self.all.push(Arc::new(erasure));
    }

    /// Iterates over the erasures in the order of the log. Several can have the same LSN.
    pub fn iter(&self) -> std::slice::Iter<'_, Arc<Erasure>> {
        self.all.iter()
    }

    pub fn get(&self, id: Uuid) -> Option<&Arc<Erasure>> {
        self.all.get(*self.by_id.get(&id)?)
    }

    /// The LSN of the latest erasure, or 0 if there is none.
    pub fn last_lsn(&self) -> Lsn {
        self.all.last().map_or(Lsn(0), |erasure| erasure.lsn)
    }

    /// The last erasure that has a rule for `topic`, or 0.
    pub fn last_of(&self, topic: TopicId) -> Lsn {
        self.topics.get(&topic).map_or(Lsn(0), |topic| topic.last)
    }

    /// The offset from which no erasure affects the records of `partition`.
    pub fn end_of(&self, partition: PartitionId) -> Offset {
        self.topics.get(&partition.topic).map_or(Offset(0), |topic| end_in(&topic.ends, partition))
    }

    /// What is left of `record`.
    pub fn apply(&self, partition: PartitionId, mut record: Record) -> Option<Record> {
        self.keeps(partition, &mut record).then_some(record)
    }

    /// Like [`Self::apply`], for each of `records`.
    pub fn apply_all(&self, partition: PartitionId, records: &mut Vec<Record>) {
        if self.topics.contains_key(&partition.topic) {
            records.retain_mut(|record| self.keeps(partition, record));
        }
    }

    /// Decides whether the erasures keep, change or remove `record`, which must not be part of a control batch.
    pub fn effect(&self, partition: PartitionId, record: &Record) -> RecordChange {
        let rules = self.rules_for(partition, record);
        if rules.iter().any(|rule| rule.fields.is_empty()) {
            return RecordChange::Remove;
        }

        let Some(value) = record.value.as_ref().filter(|_| !rules.is_empty()) else { return RecordChange::Keep };
        let fields: Vec<&[String]> =
            rules.iter().flat_map(|rule| rule.fields_of(record)).map(|(_, steps)| steps).collect();
        match with_null_fields(value, &fields) {
            Ok(changed) => changed.map_or(RecordChange::Keep, RecordChange::SetValue),
            // The request was checked only against the records that could be read at that time.
            Err(NotJson) => RecordChange::SetValue(Bytes::from_static(b"null")),
        }
    }

    /// The rules that name `record`, once for each of their selectors that does.
    pub fn rules_for(&self, partition: PartitionId, record: &Record) -> Vec<&ErasureRule> {
        let mut rules = Vec::new();
        let is_below = |ends: &[Offset]| record.offset < end_in(ends, partition);
        let Some(topic) = self.topics.get(&partition.topic).filter(|topic| is_below(&topic.ends)) else { return rules };

        for (salt, letters_of, kind) in &topic.kinds {
            // Such a rule applies only to dead letters, the copies of undeliverable records of the topic `letters_of`.
            if !letters_of.is_empty() && !is_letter_of(record, letters_of) {
                continue;
            }

            let applies = |rule: &&ErasureRule| {
                let has_origin = rule.origin_ends.is_empty() || is_from_below(record, letters_of, &rule.origin_ends);
                // The kind must be compared too: a key has the same hash as the header that names it as an event's
                // cause.
                rule.kinds.contains(kind) && rule.letters_of == *letters_of && is_below(&rule.ends) && has_origin
            };
            kind.each_value(partition.index, record, letters_of, |value| {
                let hash = kind.hash(*salt, value);
                let found = topic.hashes.range((hash, 0, 0)..(hash, usize::MAX, 0));
                let found = found.map(|(_, erasure, rule)| &self.all[*erasure].rules[*rule]);
                rules.extend(found.filter(applies));
            });
        }
        rules
    }

    fn keeps(&self, partition: PartitionId, record: &mut Record) -> bool {
        match self.effect(partition, record) {
            RecordChange::Keep => {}
            RecordChange::Remove => return false,
            RecordChange::SetValue(value) => record.value = Some(value),
        }
        true
    }
}

impl FromIterator<Erasure> for Erasures {
    fn from_iter<I: IntoIterator<Item = Erasure>>(erasures: I) -> Self {
        let mut all = Self::default();
        erasures.into_iter().for_each(|erasure| all.push(erasure));
        all
    }
}

fn end_in(ends: &[Offset], partition: PartitionId) -> Offset {
    ends.get(partition.index.0 as usize).copied().unwrap_or_default()
}
