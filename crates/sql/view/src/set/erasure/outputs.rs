//! Passes erasures on to the *outputs* of relations, and reports how far each has come. An output is a sink, one table
//! of a sink with several tables, the topic to which a view writes its changes (its *changelog*), or the topic of a
//! view that is refreshed on a schedule.
//!
//! # The problem
//!
//! An erasure removes records from their topics, and tables and views then remove the rows. But an output has already
//! written copies of those rows somewhere else. It must not rewrite its target before its own input is clean, or it
//! would write the erased values again.
//!
//! # One round
//!
//! `erasure.rs` calls `clean_outputs` in each round, with a `Survey` of all relations. That says up to which LSN
//! each relation has applied the erasures (`done`), and whether it is `Clean`, is `Outdated`, or is `Kept` with its
//! erased data at the request of the user. For each output:
//!
//! 1. It finds the erasures of its input topics that the output has not handled.
//! 2. An erasure is *ready* when the table or view that the output reads has applied it. Until then it is *blocked*.
//! 3. It offers the ready erasures to the sink, which collects them with `take_follow_ups` once it has caught up.
//! 4. The sink proposes a *follow-up*, which is a further erasure whose id is derived from the first one and the
//!    output. Its presence in the log records that the output is done. For a topic, it also removes all earlier values.
//!
//! For example, a customer is erased from the topic `orders`. The view `totals` is built again. Its changelog then
//! writes all current rows once more, and proposes a follow-up that removes the earlier values from the changelog
//! topic. The views of that topic handle the follow-up like any other erasure.
//!
//! Each output is one line (a *location*) in the report of the erasure. Data that Daybook cannot remove is reported as
//! out of reach. That applies to rows that were appended to files, and to *abandoned* data, which is in a table or
//! column of a target that the sink has written earlier, but no longer updates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_command::Derivation;
use daybook_connector_statements::sink::{SinkDefinition, SinkTableName, WrittenLocations};
use daybook_handle::{DefinitionKind, Erasure, LocationReport};
use daybook_sql_catalog::{Binding, CatalogItem};
use daybook_types::{Lsn, TopicId};
use serde::Deserialize;
use uuid::Uuid;

use super::affected::{Condition, Survey, SurveyedView, before, erasures_of, location_report};
use super::follow_ups::{FollowUps, TableErasures, follow_up_id, is_follow_up_of};
use crate::relation::changelog::{first_records, is_changelog_record};
use crate::relation::sink_relations::{stored_inputs, view_of};
use crate::set::views::Views;

/// An output handles all erasures at once. If there are more than this, the earliest get no follow-up of their own.
const FOLLOW_UPS_MAX: usize = 100;
/// Limits the search for topics that are computed from each other.
const ANCESTORS_MAX: usize = 1000;
const TABLE_HAS_LEFT: &str =
    "the sink no longer has a table with this name; if its target still has that table, remove the data there";

/// A changelog, a sink, one table of a sink with several tables, or the topic of a view that is computed on a schedule.
pub(super) struct Output<'s> {
    pub location: String,
    /// The definition of the sink, or of the view that has the changelog or the schedule.
    definition: &'s CatalogItem,
    /// Identifies the output in the ids of its follow-ups. It is the id of `topic` if that is set, and otherwise the id
    /// of the sink.
    id: Uuid,
    /// The table or view whose rows the output writes. `None` for a sink that reads records, and for a scheduled view.
    pub view: Option<&'s SurveyedView>,
    pub inputs: BTreeSet<TopicId>,
    /// The topic to which the output writes the last row of each key, if its target is such a topic.
    pub topic: Option<(TopicId, String)>,
    /// Says which erased data stays in the target of a sink. `None` if the sink can remove all of it.
    pub remains: Option<String>,
    /// Set if the sink has several tables.
    table: Option<SinkTableName>,
}

/// Data in the target of a sink that the sink no longer updates.
pub(super) struct AbandonedData {
    pub location: String,
    pub topics: BTreeSet<TopicId>,
    pub reason: String,
    /// It has no record that was erased up to this LSN.
    done: Lsn,
}

/// The erasures that the outputs of one definition have not handled. One follow-up stands for all its outputs.
#[derive(Default)]
struct Unhandled {
    /// Those that the input of an output has applied, by their LSNs.
    ready: BTreeMap<Lsn, Arc<Erasure>>,
    /// Those that the input of an output has not applied yet.
    blocked: BTreeSet<Lsn>,
    /// The outputs must first be written up to here.
    lsn: Lsn,
    tables: Vec<TableErasures>,
}

/// The part of the stored report of a sink that concerns erasures.
#[derive(Deserialize)]
struct SinkReport {
    written: WrittenLocations,
}

/// Returns the erasures that a sink or the changelog of a view must handle, at most once in each round. Returns
/// `None` if they were found for another version of its definition than `altered`, or if the LSN up to which it has
/// `written` its target is too early. For a sink with several tables, it omits the erasures of the tables for which
/// `is_current` is false.
pub fn take_follow_ups(
    views: &Views,
    sink: &str,
    altered: Lsn,
    written: Lsn,
    is_current: impl Fn(&SinkTableName) -> bool,
) -> Option<FollowUps> {
    let mut all = views.erasure_work().follow_ups.lock();
    let (_, due) = all.get(sink).filter(|(version, _)| *version == altered)?;
    let due = Some(due.clone().of_tables(is_current)).filter(|due| due.lsn <= written)?;
    all.remove(sink);
    due.remaining(views.shard())
}

/// The last LSN at which an erasure gave a view or a table of a sink its current state.
pub fn sink_rebuilt_at(views: &Views, sink: &SinkDefinition) -> Option<Lsn> {
    let catalog = views.shard().catalog();
    let erasures = views.shard().erasures();
    let rebuilt_at = |stored: &Arc<CatalogItem>| {
        let Ok(table) = stored.table() else { return Binding::of(stored).rebuilt_at() };
        Some(erasures.last_of(catalog.topic(&table.topic)?.id)).filter(|last| *last > Lsn(0))
    };
    stored_inputs(sink, &views.definitions()).iter().filter_map(rebuilt_at).max()
}

/// Does one round for all outputs. Stores the erasures that are ready for [`take_follow_ups`], and returns
/// the lines of the report.
pub(super) fn clean_outputs(views: &Views, survey: &Survey) -> Vec<LocationReport> {
    let mut locations = Vec::from_iter(abandoned_tables(views, survey).into_iter().map(AbandonedData::report));
    let mut by_definition = BTreeMap::new();
    for output in outputs(views, survey) {
        let condition = output.view.map_or(Condition::Clean, |view| view.condition);
        let since = output.since();
        let last = erasures_of(&survey.erasures, &output.inputs).next().map(|last| last.lsn);
        let topics = Vec::from_iter(output.inputs.iter().copied());
        // An output that no erasure concerns has no work. It is still listed if it reads a topic that is derived
        // from another one, so that the report can name it if an erasure does not reach that topic.
        let Some(last) = last.filter(|last| *last >= since && condition != Condition::Kept) else {
            if condition != Condition::Kept && output.topic.is_none() && survey.has_derived(&output.inputs) {
                locations.push(location_report(output.location, topics, survey.erasures.last_lsn(), ""));
            }
            continue;
        };

        let out_of_reach = |name: String, reason: &str| LocationReport {
            is_out_of_reach: true,
            ..location_report(name, topics.clone(), before(since), reason)
        };
        if let Some(reason) = &output.remains {
            locations.push(out_of_reach(format!("target of {}", output.location), reason));
        }

        let parents = output.unhandled(survey);
        locations.extend(abandoned_data(views, survey, &output).map(AbandonedData::report));
        if let Some(reason) = parents.first().and_then(|_| foreign_records(views, &output)) {
            locations.push(out_of_reach(output.location, &reason));
            continue;
        }
        let done = parents.first().map_or(survey.erasures.last_lsn(), |first| before(first.lsn));
        let rewrites = output.topic.as_ref().map(|(topic, _)| *topic);
        locations.push(LocationReport {
            rewrites,
            ..location_report(output.location.clone(), topics, done, output.reason(condition))
        });

        let view = output.view;
        let table = output.table.clone();
        let (_, unhandled) = by_definition.entry(output.definition.id).or_insert((output, Unhandled::default()));
        unhandled.add(parents, view, table, last);
    }

    let due = by_definition.into_values().filter_map(|(output, unhandled)| {
        Some((output.definition.name.clone(), (output.definition.altered, unhandled.due(output)?)))
    });
    *views.erasure_work().follow_ups.lock() = due.collect();
    locations
}

/// The target or the columns that a sink with one input has abandoned, and would otherwise clean.
pub(super) fn abandoned_data(views: &Views, survey: &Survey, output: &Output<'_>) -> Option<AbandonedData> {
    // A topic records by itself who has written it.
    if output.appends() || output.topic.is_some() || output.remains.is_some() {
        return None;
    }
    let sink = output.definition.sink().ok().filter(|sink| !sink.input.has_several_tables())?;
    let written = written_locations(views, sink)?;

    Some(AbandonedData {
        reason: written.abandoned("")?,
        location: format!("earlier data of {}", output.location),
        topics: output.inputs.clone(),
        done: last_handled(survey, sink, &output.inputs, &written).unwrap_or(before(output.since())),
    })
}

/// Finds the tables and columns that sinks with several tables no longer update. It includes the tables that have
/// left a sink, which are not outputs.
pub(super) fn abandoned_tables(views: &Views, survey: &Survey) -> Vec<AbandonedData> {
    let definitions = &survey.definitions;
    let mut found = Vec::new();
    for definition in definitions.of_kind(DefinitionKind::Sink) {
        let Some(sink) = definition.sink().ok().filter(|sink| sink.input.has_several_tables()) else { continue };
        let Some(written) = written_locations(views, sink) else { continue };

        let mut current = BTreeMap::new();
        for table in definitions.tables_of_sink(sink) {
            current.insert(definitions.name_in_sink(sink, &table).to_string(), survey.relation(&table.name));
        }

        // A location without topics would concern every erasure.
        for (name, topics) in written.tables().iter().filter(|(_, topics)| !topics.is_empty()) {
            let reason = match current.get(name) {
                Some(Some(_)) => written.abandoned(&format!("{name}.")),
                _ => Some(TABLE_HAS_LEFT.to_owned()),
            };
            let handled =
                || last_handled(survey, sink, topics, &written).filter(|_| remains(survey, sink, true).is_none());
            found.extend(reason.map(|reason| AbandonedData {
                location: format!("earlier data of sink {}, table {name}", sink.name),
                topics: topics.clone(),
                reason,
                done: handled().unwrap_or(before(definition.created)),
            }));
        }
    }
    found
}

fn written_locations(views: &Views, sink: &SinkDefinition) -> Option<WrittenLocations> {
    let stored = views.shard().sink(sink.name.clone()).report;
    Some(serde_json::from_slice::<SinkReport>(&stored).ok()?.written)
}

/// Why the earlier records of a changelog topic must stay. `None` unless the topic begins with records that no view
/// has written.
pub(super) fn foreign_records(views: &Views, output: &Output<'_>) -> Option<String> {
    let (topic, name) = output.topic.as_ref().filter(|_| output.is_changelog())?;
    let first = first_records(views.shard(), *topic).ok()?;
    first
        .iter()
        .any(|(_, record)| !is_changelog_record(record))
        .then(|| format!("topic \"{name}\" begins with records that no view wrote; erase it separately"))
}

/// Lists all changelogs, sinks, tables of sinks and scheduled views, each with the topics from which its rows come.
pub(super) fn outputs<'s>(views: &Views, survey: &'s Survey) -> Vec<Output<'s>> {
    let find = |name: &str| survey.catalog.topic(name).map(|topic| (topic.id, name.to_owned()));
    let changelogs = survey.named_views().filter_map(|(name, view)| {
        let (topic, topic_name) = find(view.shared.topic.as_deref()?)?;
        Some(Output {
            location: format!("changelog of view {name}"),
            definition: &view.definition,
            id: topic.0,
            view: Some(view),
            inputs: view.all_topics.clone(),
            topic: Some((topic, topic_name)),
            remains: None,
            table: None,
        })
    });

    let sinks = survey.definitions.of_kind(DefinitionKind::Sink).filter_map(|definition| {
        let sink = definition.sink().ok().filter(|sink| !sink.input.has_several_tables())?;
        let view = view_of(sink, &survey.definitions).and_then(|name| survey.relation(&name));
        let inputs = match view {
            Some(view) => view.all_topics.clone(),
            None => BTreeSet::from([views.shard().sink(sink.name.clone()).needed?.topic]),
        };

        let upserts = view.is_some() && !sink.requires_appends() && !sink.appends_events();
        let topic = sink.written_topic().filter(|_| upserts).and_then(find);
        let id = topic.as_ref().map_or(sink.id, |(topic, _)| topic.0);
        let remains = remains(survey, sink, upserts);
        Some(Output {
            location: format!("sink {}", sink.name),
            definition,
            id,
            view,
            inputs,
            topic,
            remains,
            table: None,
        })
    });
    let tables = survey.definitions.of_kind(DefinitionKind::Sink).flat_map(|sink| outputs_of_tables(survey, sink));
    let scheduled = survey.definitions.all().filter_map(|view| output_of_scheduled(survey, view));
    changelogs.chain(sinks).chain(tables).chain(scheduled).collect()
}

impl AbandonedData {
    fn report(self) -> LocationReport {
        let topics = self.topics.into_iter().collect();
        LocationReport { is_out_of_reach: true, ..location_report(self.location, topics, self.done, &self.reason) }
    }
}

impl Unhandled {
    /// Adds the erasures of an output that reads `view`. `last` is the latest erasure of its topics.
    fn add(
        &mut self,
        erasures: Vec<Arc<Erasure>>,
        view: Option<&SurveyedView>,
        table: Option<SinkTableName>,
        last: Lsn,
    ) {
        let needed = view.filter(|view| !view.shared.is_table).map_or(last, |view| view.shared.named_since());
        let mut ready = BTreeSet::new();
        for erasure in erasures {
            // With frequent erasures, a view can be outdated again as soon as it is rebuilt.
            if view.is_none_or(|view| erasure.lsn <= view.done) {
                ready.insert(erasure.lsn);
                self.ready.insert(erasure.lsn, erasure);
            } else {
                self.blocked.insert(erasure.lsn);
            }
        }

        if !ready.is_empty() {
            self.lsn = self.lsn.max(needed);
            self.tables.extend(table.map(|name| TableErasures { name, erasures: ready, lsn: needed }));
        }
    }

    /// The erasures that are ready for all outputs of the definition. `None` if there are none.
    fn due(self, output: Output<'_>) -> Option<FollowUps> {
        let mut parents = Vec::from_iter(self.ready.into_values().filter(|parent| !self.blocked.contains(&parent.lsn)));
        parents.drain(..parents.len().saturating_sub(FOLLOW_UPS_MAX));
        let due = FollowUps { lsn: self.lsn, parents, output: output.id, topic: output.topic, tables: self.tables };
        (!due.parents.is_empty()).then_some(due)
    }
}

impl Output<'_> {
    /// Whether the output only adds rows to its target, and so cannot replace earlier ones.
    pub fn appends(&self) -> bool {
        self.view.is_none() && !self.definition.is_scheduled()
            || !self.is_changelog()
                && self.definition.sink().is_ok_and(|sink| sink.requires_appends() || sink.appends_events())
    }

    /// Whether it is a sink with `load = 'false'`.
    pub fn skips_load(&self) -> bool {
        self.definition.sink().is_ok_and(SinkDefinition::skips_load)
    }

    fn is_changelog(&self) -> bool {
        self.definition.kind == DefinitionKind::MaterializedView
    }

    /// The LSN of the first erasure that can concern this output. It has never received the records of earlier
    /// erasures.
    fn since(&self) -> Lsn {
        let created = self.definition.created;
        let outdated = self
            .view
            .filter(|view| !view.shared.is_table)
            .filter(|view| view.condition != Condition::Clean || view.rebuilt_at > Some(created));
        outdated.and_then(|view| view.last.as_ref()).map_or(created, |last| last.lsn.min(created))
    }

    /// The erasures that this output has not handled, oldest first. It omits those that the output has caused itself,
    /// because a cycle of topics would otherwise never finish.
    fn unhandled(&self, survey: &Survey) -> Vec<Arc<Erasure>> {
        let erasures = &*survey.erasures;
        let since = self.since();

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

    /// What the output waits for, as the report shows it. `condition` is that of its input.
    fn reason(&self, condition: Condition) -> &'static str {
        match self.view {
            Some(view) if condition != Condition::Clean && view.shared.is_table => {
                "its table must first remove the rows"
            }
            _ if condition != Condition::Clean => "its view is built again first",
            _ if self.definition.is_scheduled() => {
                "it is refreshed; if daybook.views shows a failure, correct that or drop the view"
            }
            _ if self.is_changelog() => "its rows are written again, unless daybook.views shows a failure",
            Some(_) if self.topic.is_none() => {
                "it must catch up, and the tables of the erased data must have no parked rows; see daybook.sinks"
            }
            _ => "it must catch up; see daybook.sinks",
        }
    }
}

/// `None` unless `definition` is a scheduled view. Each refresh records with its topic which topics it has read.
fn output_of_scheduled<'s>(survey: &'s Survey, definition: &'s CatalogItem) -> Option<Output<'s>> {
    let topic = survey.catalog.topic(&definition.result_table()?.topic)?;
    let read = topic.derived_from.iter().filter(|(_, derivation, _)| *derivation == Derivation::Rows);
    Some(Output {
        location: format!("view {}", definition.name),
        definition,
        id: topic.id.0,
        view: None,
        inputs: read.filter_map(|(name, ..)| Some(survey.catalog.topic(name)?.id)).collect(),
        topic: Some((topic.id, topic.name.to_string())),
        remains: None,
        table: None,
    })
}

/// One output for each table of a sink with several tables. Empty for any other sink.
fn outputs_of_tables<'s>(survey: &'s Survey, definition: &'s CatalogItem) -> Vec<Output<'s>> {
    let Ok(sink) = definition.sink() else { return Vec::new() };
    let output = |table: &Arc<CatalogItem>| {
        let view = survey.relation(&table.name)?;
        let name = survey.definitions.name_in_sink(sink, table);
        Some(Output {
            location: format!("sink {}, table {name}", sink.name),
            definition,
            id: sink.id,
            view: Some(view),
            inputs: view.all_topics.clone(),
            topic: None,
            remains: remains(survey, sink, true),
            table: Some(name),
        })
    };
    survey.definitions.tables_of_sink(sink).iter().filter_map(output).collect()
}

/// The last erasure of `topics` that the sink has handled before it abandoned a location.
fn last_handled(
    survey: &Survey,
    sink: &SinkDefinition,
    topics: &BTreeSet<TopicId>,
    written: &WrittenLocations,
) -> Option<Lsn> {
    let is_handled = |id: Uuid| {
        let follow_up = survey.erasures.get(follow_up_id(id, sink.id));
        follow_up.is_some_and(|own| written.abandoned_at().is_none_or(|at| own.lsn <= at))
    };
    erasures_of(&survey.erasures, topics).find(|erasure| is_handled(erasure.id)).map(|erasure| erasure.lsn)
}

/// Says which erased data stays in the target of `sink`. `None` if the sink removes it, or if the target is a topic
/// that is reported separately.
fn remains(survey: &Survey, sink: &SinkDefinition, upserts: bool) -> Option<String> {
    match sink.written_topic() {
        _ if upserts => (survey.sink_keeps_earlier_rows)(&sink.kind).then(|| {
            let sent = if sink.skips_load() { "the rows that change" } else { "the current rows" };
            format!("it gets {sent}, but can keep earlier ones; remove them there")
        }),
        // The topic is derived from the input of the sink, and is reported as a location of its own.
        Some(_) => None,
        None => Some("appended rows stay; remove them there".to_owned()),
    }
}
