//! Tells changelogs and sinks which erasures they have to handle, and reports them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_shards::{DefinitionKind, Erasure, PlaceReport};
use daybook_sink::{SinkDefinition, WrittenPlaces};
use daybook_sql_catalog::{Binding, CatalogItem};
use daybook_types::{Lsn, TopicId};
use serde::Deserialize;
use uuid::Uuid;

use super::affected::{Condition, Survey, SurveyedView};
use super::follow_ups::{FollowUps, follow_up_id, is_follow_up_of};
use super::{before, erasures_of, place};
use crate::Views;
use crate::changelog::{first_records, is_changelog_record};
use crate::sink_input::view_of;

/// An output handles all erasures at once. If there are more than this, the earliest get no follow-up of their own.
const FOLLOW_UPS_MAX: usize = 100;
/// Limits the search for topics that are computed from each other.
const ANCESTORS_MAX: usize = 1000;
/// The kinds of targets that still have a row after it was updated or deleted.
const KINDS_WITH_HISTORY: [&str; 4] = ["files", "iceberg", "kafka", "webhook"];

/// A changelog or a sink.
pub(super) struct Output<'s> {
    pub place: String,
    /// Of the view with the changelog, or of the sink.
    definition: &'s CatalogItem,
    /// That of `topic`, or else of the sink.
    id: Uuid,
    /// `None` for a sink that appends.
    pub view: Option<&'s SurveyedView>,
    pub inputs: BTreeSet<TopicId>,
    /// The topic that has the last row of each key.
    pub topic: Option<(TopicId, String)>,
    /// What remains in the target of a sink.
    pub remains: Option<String>,
}

/// The part of the stored report of a sink that concerns erasures.
#[derive(Deserialize)]
struct SinkReport {
    written: WrittenPlaces,
}

impl Views {
    /// What a sink or the changelog of a view has to handle, if its definition was last changed at `altered`. Returns it once in each round.
    pub fn take_follow_ups(&self, sink: &str, altered: Lsn, written: Lsn) -> Option<FollowUps> {
        let mut all = self.inner.sink_follow_ups.lock();
        all.get(sink).filter(|(version, due)| *version == altered && due.lsn <= written)?;
        all.remove(sink)?.1.remaining(self.shard())
    }

    /// The LSN at which an erasure gave the view or the table of a sink its current state.
    pub fn sink_rebuilt_at(&self, sink: &SinkDefinition) -> Option<Lsn> {
        let definitions = self.definitions();
        let stored = definitions.get(&view_of(sink, &definitions)?)?;
        let Ok(table) = stored.table() else { return Binding::of(stored).rebuilt_at() };
        let topic = self.shard().catalog().topic(&table.topic)?.id;
        Some(self.shard().erasures().last_of(topic)).filter(|last| *last > Lsn(0))
    }

    pub(super) fn clean_outputs(&self, survey: &Survey) -> Vec<PlaceReport> {
        let (mut places, mut of_sinks) = (Vec::new(), BTreeMap::new());
        for output in self.outputs(survey) {
            let (condition, since) = (output.view.map_or(Condition::Clean, |view| view.condition), output.since());
            let last = erasures_of(&survey.erasures, &output.inputs).next().map(|last| last.lsn);
            let topics = Vec::from_iter(output.inputs.iter().copied());
            let Some(last) = last.filter(|last| *last >= since && condition != Condition::Kept) else {
                if condition != Condition::Kept && output.topic.is_none() && survey.has_derived(&output.inputs) {
                    places.push(place(output.place, topics, survey.erasures.last_lsn(), ""));
                }
                continue;
            };

            let out_of_reach = |name: String, reason: &str| PlaceReport {
                is_out_of_reach: true,
                ..place(name, topics.clone(), before(since), reason)
            };
            if let Some(reason) = &output.remains {
                places.push(out_of_reach(format!("target of {}", output.place), reason));
            }

            let mut parents = output.unhandled(survey);
            if let Some((abandoned_at, name, reason)) = self.abandoned_data(&output) {
                let done = output.last_handled(survey, abandoned_at).unwrap_or(before(since));
                places.push(PlaceReport { done, ..out_of_reach(name, &reason) });
            }
            if let Some(reason) = parents.first().and_then(|_| self.foreign_records(&output)) {
                places.push(out_of_reach(output.place, &reason));
                continue;
            }
            let done = parents.first().map_or(survey.erasures.last_lsn(), |first| before(first.lsn));
            let rewrites = output.topic.as_ref().map(|(topic, _)| *topic);
            places
                .push(PlaceReport { rewrites, ..place(output.place.clone(), topics, done, output.reason(condition)) });

            // With frequent erasures, a view can be outdated again as soon as it is rebuilt.
            parents.retain(|parent| output.view.is_none_or(|view| parent.lsn <= view.done));
            parents.drain(..parents.len().saturating_sub(FOLLOW_UPS_MAX));
            let lsn = output.view.filter(|view| !view.shared.is_table).map_or(last, |view| view.shared.named_since());
            let due = FollowUps { lsn, parents, output: output.id, topic: output.topic.clone() };
            if !due.parents.is_empty() {
                of_sinks.insert(output.definition.name.clone(), (output.definition.altered, due));
            }
        }

        *self.inner.sink_follow_ups.lock() = of_sinks;
        places
    }

    /// If a sink has abandoned a target or columns that it would otherwise clean: since when, the place, and the reason.
    pub(super) fn abandoned_data(&self, output: &Output<'_>) -> Option<(Lsn, String, String)> {
        // A topic records by itself who has written it.
        if output.view.is_none() || output.topic.is_some() || output.remains.is_some() {
            return None;
        }

        let stored = self.shard().sink(output.definition.name.clone()).report;
        let (since, reason) = serde_json::from_slice::<SinkReport>(&stored).ok()?.written.abandoned()?;
        Some((since, format!("earlier data of {}", output.place), reason))
    }

    /// Why the earlier records of a changelog topic must stay.
    pub(super) fn foreign_records(&self, output: &Output<'_>) -> Option<String> {
        let (topic, name) = output.topic.as_ref().filter(|_| output.is_changelog())?;
        let first = first_records(self.shard(), *topic).ok()?;
        first
            .iter()
            .any(|(_, record)| !is_changelog_record(record))
            .then(|| format!("topic \"{name}\" begins with records that no view wrote; erase it separately"))
    }

    pub(super) fn outputs<'s>(&self, survey: &'s Survey) -> Vec<Output<'s>> {
        let find = |name: &str| survey.catalog.topic(name).map(|topic| (topic.id, name.to_owned()));
        let changelogs = survey.named_views().filter_map(|(name, view)| {
            let (topic, topic_name) = find(view.shared.topic.as_deref()?)?;
            Some(Output {
                place: format!("changelog of view {name}"),
                definition: &view.definition,
                id: topic.0,
                view: Some(view),
                inputs: view.all_topics.clone(),
                topic: Some((topic, topic_name)),
                remains: None,
            })
        });

        let sinks = survey.definitions.of_kind(DefinitionKind::Sink).filter_map(|definition| {
            let sink = definition.sink().ok()?;
            let view = view_of(sink, &survey.definitions)
                .and_then(|name| survey.views.get(&name).or(survey.tables.get(&name)));
            let inputs = match view {
                Some(view) => view.all_topics.clone(),
                None => BTreeSet::from([self.shard().sink(sink.name.clone()).needed?.topic]),
            };

            let topic = view.and(sink.written_topic()).and_then(find);
            let (id, remains) = (topic.as_ref().map_or(sink.id, |(topic, _)| topic.0), remains(sink, view.is_some()));
            Some(Output { place: format!("sink {}", sink.name), definition, id, view, inputs, topic, remains })
        });
        changelogs.chain(sinks).collect()
    }
}

impl Output<'_> {
    fn is_changelog(&self) -> bool {
        self.definition.kind != DefinitionKind::Sink
    }

    /// It cannot have the records of earlier erasures.
    fn since(&self) -> Lsn {
        let created = self.definition.created;
        let outdated = self
            .view
            .filter(|view| !view.shared.is_table)
            .filter(|view| view.condition != Condition::Clean || view.rebuilt_at > Some(created));
        outdated.and_then(|view| view.last.as_ref()).map_or(created, |last| last.lsn.min(created))
    }

    /// Oldest first. Omits those that this output has caused itself, or a cycle of topics would never finish.
    fn unhandled(&self, survey: &Survey) -> Vec<Arc<Erasure>> {
        let (erasures, since) = (&*survey.erasures, self.since());

        let mut found = Vec::new();
        for erasure in erasures_of(erasures, &self.inputs) {
            if erasure.lsn < since || erasures.get(follow_up_id(erasure.id, self.id)).is_some() {
                break;
            }
            let ancestors = std::iter::successors(Some(erasure), |child| erasures.get(child.parent?));
            if !ancestors.take(ANCESTORS_MAX).any(|ancestor| is_follow_up_of(ancestor, self.id)) {
                found.push(Arc::clone(erasure));
            }
        }
        found.reverse();
        found
    }

    /// The last erasure that it had handled at the LSN `at`.
    fn last_handled(&self, survey: &Survey, at: Lsn) -> Option<Lsn> {
        let is_handled = |id: Uuid| survey.erasures.get(follow_up_id(id, self.id)).is_some_and(|own| own.lsn <= at);
        erasures_of(&survey.erasures, &self.inputs).find(|erasure| is_handled(erasure.id)).map(|erasure| erasure.lsn)
    }

    fn reason(&self, condition: Condition) -> &'static str {
        match self.view {
            Some(view) if condition != Condition::Clean && view.shared.is_table => "its table is written again first",
            _ if condition != Condition::Clean => "its view is built again first",
            _ if self.is_changelog() => "its rows are written again, unless daybook.views shows a failure",
            Some(_) if self.topic.is_none() => "it must catch up and have no parked rows; see daybook.sinks",
            _ => "it must catch up; see daybook.sinks",
        }
    }
}

fn remains(sink: &SinkDefinition, upserts: bool) -> Option<String> {
    match sink.written_topic() {
        _ if upserts => KINDS_WITH_HISTORY
            .contains(&sink.kind.as_str())
            .then(|| "it gets the current rows, but can keep earlier ones; remove them there".to_owned()),
        // The topic is derived from the input of the sink, and is reported as a place of its own.
        Some(_) => None,
        None => Some("appended rows stay; remove them there".to_owned()),
    }
}
