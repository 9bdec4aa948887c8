//! Finds out in which topic the cause of a derived event is, and whether that cause was erased.
//!
//! A sink `INTO EVENTS` appends the rows of a query as events. Each row names its *cause*: the key of the input record
//! that has led to it, such as the stream `order-17`. An *erasure* removes the records with a key, usually to forget a
//! person, and also the events that they have caused.
//!
//! After an erasure, the view of the sink keeps its old rows until it has been built again. The erasure removes only
//! the events that exist when it begins, so the sink must not append the remaining old rows of an erased cause.
//!
//! The *view of the sink* computes the rows of its query. A *stream* has the events of one entity, and is stored in the
//! topic of its *category*, which is `order` for `order-17`.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_catalog::Catalog;
use daybook_command::{Derivation, DerivedFrom};
use daybook_connector_api::sink::TargetError;
use daybook_connector_statements::sink::SinkDefinition;
use daybook_handle::{ErasureRule, Erasures, Selector};
use daybook_record::event::StreamName;
use daybook_types::{Lsn, TopicId};

pub(super) const CAUSE_TOPIC_OPTION: &str = "cause_topic";

/// The input of a sink at one moment.
pub(super) struct Causes<'e> {
    /// Each topic, with the LSN up to which the view of the sink reflects its erasures.
    inputs: BTreeMap<String, Lsn>,
    /// The topic of all causes. If it is `None`, each cause is the name of a stream, which says where it is stored.
    topic: Option<String>,
    /// The rules that remove keys from the inputs, and that the view does not reflect yet.
    newer_rules: Vec<&'e ErasureRule>,
}

/// Fails unless the topic of each cause can be determined for a sink that reads `inputs`.
pub(super) fn check_cause_topic(
    sink: &SinkDefinition,
    inputs: &[TopicId],
    catalog: &Catalog,
) -> Result<(), TargetError> {
    let topics = BTreeMap::from_iter(
        inputs
            .iter()
            .filter_map(|id| catalog.topic_by_id(*id))
            .map(|topic| (topic.name.as_str(), topic.settings.streams)),
    );
    match sink.options.get(CAUSE_TOPIC_OPTION) {
        Some(name) if !topics.contains_key(name.as_str()) => Err(TargetError::Invalid(format!(
            "the option {CAUSE_TOPIC_OPTION} must name a topic that the sink reads, not \"{name}\""
        ))),
        None if topics.len() > 1 && topics.values().any(|has_streams| !has_streams) => {
            Err(TargetError::Invalid(format!(
                "the sink reads several topics; name the one whose keys are in the column cause, as in {CAUSE_TOPIC_OPTION} = 'orders'"
            )))
        }
        _ => Ok(()),
    }
}

impl<'e> Causes<'e> {
    /// `read` has the topics from which the view of `sink` has computed its rows.
    pub fn new(sink: &SinkDefinition, read: &DerivedFrom, erasures: &'e Erasures) -> Self {
        let inputs = BTreeMap::from_iter(read.iter().map(|(topic, _, read_at)| (topic.to_owned(), read_at)));
        let only_input = inputs.keys().next().filter(|_| inputs.len() == 1);
        let topic = sink.options.get(CAUSE_TOPIC_OPTION).or(only_input).cloned();

        let oldest = inputs.values().copied().min().unwrap_or_default();
        let mut newer_rules = Vec::new();
        for erasure in erasures.iter().rev().take_while(|erasure| erasure.lsn > oldest) {
            let is_newer =
                |rule: &ErasureRule| inputs.get(&rule.topic_name).is_some_and(|read_at| *read_at < erasure.lsn);
            newer_rules.extend(erasure.rules.iter().filter(|rule| rule.removes_keys() && is_newer(rule)));
        }
        Self { inputs, topic, newer_rules }
    }

    /// Describes from which topics the events are derived, so that an erasure there reaches them. `Derivation::Events`
    /// says that an event can be found by its cause. `Derivation::Copy` says that events can also have other data of
    /// that topic. With `has_one_cause`, an event has only data of its cause.
    pub fn derived_from(&self, has_one_cause: bool) -> DerivedFrom {
        let mut from = DerivedFrom::default();
        for (name, read_at) in &self.inputs {
            let has_causes = self.topic.as_ref().is_none_or(|topic| topic == name);
            if has_causes {
                from.add(name, Derivation::Events, *read_at);
            }
            if !(has_causes && has_one_cause) {
                from.add(name, Derivation::Copy, *read_at);
            }
        }
        from
    }

    /// The topic that has the record with the key `cause`. The error says why the row cannot be appended.
    pub fn topic_of(&self, cause: &str) -> Result<String, String> {
        let of_stream = || Some(StreamName::new(cause).ok()?.topic().to_string());
        let topic = self.topic.clone().or_else(of_stream).filter(|topic| self.inputs.contains_key(topic));
        topic.ok_or_else(|| "its cause is not a stream of a category that the sink reads".to_owned())
    }

    /// Whether the view still has the records with this key, although an erasure has removed them.
    pub fn is_erased(&self, topic: &str, key: &str) -> bool {
        let has_key = |rule: &ErasureRule| rule.position_of(&Selector::Key(Bytes::from(key.to_owned()))).is_some();
        self.newer_rules.iter().any(|rule| rule.topic_name == topic && has_key(rule))
    }
}
