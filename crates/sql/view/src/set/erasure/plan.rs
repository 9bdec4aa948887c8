//! Works out what an *erasure*, which removes selected records from topics, would do to tables, views and sinks. It
//! runs before the erasure is proposed, and a dry run shows its result.
//!
//! For example, a customer is to be erased from the topic `orders`. The view `totals` reads that topic, and writes its
//! changes to the topic `totals-log`. The plan says that `totals` is built again, and that `totals-log` keeps only the
//! current rows. That topic then counts as erased too, so its readers are listed next. The plan also names the copies
//! that Daybook cannot remove, such as those in a table that a sink no longer updates (*abandoned* data).
//!
//! It also finds reasons to refuse the erasure. The main one is a view that cannot be built again without a loss,
//! because retention has removed a part of its input. The user must then choose between `--rebuild` and `--keep`.
//! Others are erasures that would make records invalid for a table, or let an older value of a key return.
//!
//! `plan_erasure` works on a `Survey`, which is a snapshot of the definitions, the topics, and the tables and views of
//! this member. Each line of the plan is about one *location*, such as a view or a sink.

use std::collections::{BTreeMap, BTreeSet};

use daybook_handle::{Erasure, ErasureLocation};
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_table::TableDefinition;
use daybook_types::{Lsn, Offset, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

use super::StoredMatches;
use super::affected::{Condition, Survey, SurveyedView};
use crate::maintain::table::erasure::erases_in_place;
use crate::set::erasure::affected::survey;
use crate::set::erasure::outputs::{abandoned_data, abandoned_tables, foreign_records, outputs};
use crate::set::erasure::stored_records::advance_tables;
use crate::set::views::Views;

const REMOVED_IN_PLACE: &str = "the selected rows are removed, with their earlier versions";
const WRITTEN_WITH_HISTORY: &str =
    "are written again while queries wait, and the erasure also applies to their earlier versions";
const WRITTEN_AGAIN: &str = "are written again while queries wait, and the earlier versions of all rows are discarded";

/// An erasure that is not in the log yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ErasureRequest {
    pub topics: Vec<TopicId>,
    /// The steps of each path that becomes null.
    pub fields: Vec<Vec<String>>,
    /// The views that may lose what removed records have contributed.
    pub rebuild: Vec<String>,
    /// The views that keep their state, with the erased records.
    pub keep: Vec<String>,
    /// For each topic in which records with keys are removed by a header or an offset, one of those records.
    pub parts_of_keys: Vec<(TopicId, PartitionIndex, Offset)>,
    /// The encoded erasure. It has one *rule* for each topic, which selects the records. The tables are searched with
    /// the first rule.
    pub erasure: Option<Vec<u8>>,
    /// The keys that it selects, unless this is a dry run. With them, a table need not search for their hashes.
    pub keys: Vec<Vec<u8>>,
    /// Whether the offsets of the first rule come from a search that has selected each row with all its records.
    pub has_whole_rows: bool,
}

/// The effects of an [`ErasureRequest`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ErasurePlan {
    /// Each location, and what happens to it.
    pub steps: Vec<(String, String)>,
    /// Each location that will keep erased data because it was derived from the topics, and why.
    pub unreached: Vec<(String, String)>,
    /// If there are any, the erasure must not be proposed.
    pub refusals: Vec<String>,
    /// The views that keep their state, to be stored in the erasure. These are the names of their states, which a
    /// rename does not change.
    pub kept_views: Vec<String>,
    pub stored: StoredMatches,
}

/// Finds what an erasure would do to tables, views and sinks, and any reasons to refuse it. Blocks, and may read
/// the topics of the affected views.
pub fn plan_erasure(views: &Views, request: &ErasureRequest) -> Result<ErasurePlan, SqlError> {
    let survey = survey(views).ok_or_else(|| SqlError::internal("the server is stopping; try again"))?;
    let mut plan = check_names(&survey, request);
    plan.refusals.extend(rejected_rows(&survey, request));
    report_renamed_columns(&survey, request, &mut plan);

    let erasure = request.erasure.clone().map(|bytes| Erasure::decode(bytes.into())).transpose();
    let erasure = erasure.map_err(|error| SqlError::internal(error.to_string()))?.unwrap_or_default();
    let mut parts_of_keys = request.parts_of_keys.clone();
    if let Some(rule) = erasure.rules.first() {
        plan.stored = survey.stored_matches(rule)?;
        // `stored` has the selected records that only tables still have, because retention has removed them.
        if plan.stored.current_row.is_some() && views.shard().capturing_source(rule.topic_name.clone()).is_some() {
            // The log can have a deletion of that row which the table has not applied yet.
            advance_tables(views, &survey, rule.topic);
            plan.stored = survey.stored_matches(rule)?;
        }
        if !request.has_whole_rows {
            plan.refusals.extend(survey.separated_removals(rule, views.shard())?);
            parts_of_keys.extend(plan.stored.part_of_key.map(|(index, offset)| (rule.topic, index, offset)));
        }
    }
    plan.refusals.extend(revived_rows(&survey, &parts_of_keys));

    let mut erased = BTreeSet::from_iter(request.topics.iter().copied());
    let mut unreached_views = Vec::from_iter(survey.named_views());
    let mut outputs = outputs(views, &survey);
    let mut rebuilt = BTreeSet::<&String>::new();
    // The loop follows the erasure until it reaches nothing new. A view of an `erased` topic or of a `rebuilt` view
    // is rebuilt. An *output* (a changelog or a sink) of those can write a topic, which is then `rewritten` to keep
    // only its current rows, and so counts as erased too.
    let mut rewritten = BTreeSet::<TopicId>::new();

    loop {
        let is_erased = |topic: &TopicId| erased.contains(topic);
        let view = unreached_views.iter().position(|(_, view)| {
            view.topics.iter().any(is_erased) || view.upstreams.iter().any(|name| rebuilt.contains(name))
        });
        let output = outputs.iter().position(|output| match output.view {
            Some(view) if !view.shared.is_table => rebuilt.contains(&view.definition.name),
            _ => output.inputs.iter().any(is_erased),
        });

        if let Some((name, view)) = view.map(|at| unreached_views.remove(at)) {
            let is_kept = request.keep.contains(name);
            if is_kept && views.locator().awaits_voters(&view.definition) {
                plan.refusals.push(not_on_voters(name));
            }
            plan.kept_views.extend(is_kept.then(|| view.state.clone()));
            rebuilt.extend((!is_kept).then_some(name));
            let step = if is_kept { "keeps the erased data" } else { "is built again" };
            plan.steps.push((format!("view {name}"), step.to_owned()));
        } else if let Some(output) = output.map(|at| outputs.remove(at)) {
            plan.unreached.extend(abandoned_data(views, &survey, &output).map(|data| (data.location, data.reason)));
            let appends = output.appends();
            let skips_load = output.skips_load();
            let remains = foreign_records(views, &output).or(output.remains);
            let cleaned = output.topic.filter(|_| remains.is_none());
            let effect = match (&cleaned, output.view) {
                (Some(_), None) => "is refreshed, and keeps its tombstones for delete.retention.ms",
                (Some(_), _) if skips_load => "fails until ALTER SINK … RELOAD allows it to write all current rows",
                (Some(_), _) => "keeps only the current rows, and its tombstones for delete.retention.ms",
                (None, Some(_)) if appends => "its parked rows must be delivered or skipped",
                (None, Some(_)) if skips_load => "gets the rows that change",
                (None, Some(_)) => "keeps only the current rows",
                (None, None) => "its parked rows lose their data",
            };
            plan.steps.push((output.location, remains.unwrap_or_else(|| effect.to_owned())));

            let Some((topic, name)) = cleaned else { continue };
            rewritten.insert(topic);
            erased.insert(topic);
            for letters in survey.catalog.letter_topics(&name) {
                erased.insert(letters.id);
                let effect = format!("loses all dead letters of the earlier records of topic {name}");
                plan.steps.push((format!("topic {}", letters.name), effect));
            }
        } else {
            break;
        }
    }

    for table in survey.definitions.tables().filter(|table| table.is_keyed()) {
        if let Some(topic) = survey.catalog.topic(&table.topic).filter(|topic| erased.contains(&topic.id)) {
            let rule = erasure.rules.iter().find(|rule| rule.topic == topic.id && !rewritten.contains(&topic.id));
            let effect = match rule {
                Some(rule) if erases_in_place(table, rule) => REMOVED_IN_PLACE,
                _ if topic.settings.keeps_history => WRITTEN_WITH_HISTORY,
                _ => WRITTEN_AGAIN,
            };
            plan.steps.push((format!("rows of table {}", table.name), effect.to_owned()));
        }
    }

    let abandoned = abandoned_tables(views, &survey).into_iter().filter(|data| !data.topics.is_disjoint(&erased));
    plan.unreached.extend(abandoned.map(|data| (data.location, data.reason)));
    plan.unreached.extend(unreached(views, &survey, &erasure, &erased, &rewritten));
    for name in rebuilt.into_iter().filter(|name| !request.rebuild.contains(name)) {
        plan.refusals.extend(loss(views, &survey, &survey.views[name], &rewritten)?.map(|cause| {
            format!(
                "view \"{name}\" would lose a part of its result, because {cause}; use --rebuild '{name}' to accept \
                 that, or --keep '{name}' to leave the erased data in it"
            )
        }));
    }

    if let Some(rule) = erasure.rules.first().filter(|_| plan.refusals.is_empty()) {
        // The log gets only the hashes of the keys. The tables of this member get the keys themselves in memory, so
        // that they can look up the rows instead of searching for them.
        let tables = survey.tables.values().filter(|table| table.topics.contains(&rule.topic));
        for table in tables.filter(|table| !table.shared.is_elsewhere()) {
            table.shared.registration.add_keys_to_erase(&request.keys);
        }
    }
    Ok(plan)
}

/// The locations that will keep erased data, each with the reason, if the erasure cleans the topics `erased`. The
/// report of the erasure will name the same ones.
fn unreached(
    views: &Views,
    survey: &Survey,
    erasure: &Erasure,
    erased: &BTreeSet<TopicId>,
    rewritten: &BTreeSet<TopicId>,
) -> Vec<(String, String)> {
    let erased = erased.iter().filter_map(|id| survey.catalog.topic_by_id(*id));
    let erased = BTreeMap::from_iter(erased.map(|topic| (topic.name.to_string(), Lsn(u64::MAX))));
    let rules = Vec::from_iter(&erasure.rules);
    let topics = survey
        .catalog
        .unreached_topics(&erased, |topic| rewritten.contains(&topic.id) || topic.loses_caused_events(&rules));

    let mut readers = Vec::from_iter(survey.derived_tables().map(|(location, topic)| (location, vec![topic])));
    for (name, view) in survey.named_views() {
        readers.push((format!("view {name}"), view.all_topics.iter().copied().collect()));
    }
    for output in outputs(views, survey).into_iter().filter(|output| output.topic.is_none()) {
        readers.push((output.location, output.inputs.into_iter().collect()));
    }

    let readers = readers.iter().filter_map(|(location, read)| ErasureLocation::of_reader(location, read, &topics));
    let files = survey.catalog.exported_files(&erased).into_iter().map(ErasureLocation::of_file);
    let locations = topics.iter().map(ErasureLocation::of_topic).chain(readers).chain(files);
    locations.map(|found| (found.place, found.reason)).collect()
}

/// Why building `view` again would lose a part of its result. `None` if it would not.
fn loss(
    views: &Views,
    survey: &Survey,
    view: &SurveyedView,
    rewritten: &BTreeSet<TopicId>,
) -> Result<Option<String>, SqlError> {
    let histories = view.inputs.iter().flatten().filter(|input| !input.is_keyed());
    if histories.flat_map(|input| survey.topics_of(input)).any(|topic| rewritten.contains(&topic)) {
        return Ok(Some("it reads every record of a topic that will keep only its current rows".to_owned()));
    }

    // It is being rebuilt already, and the records of the earlier erasure would count as lost.
    let name = &view.definition.name;
    if view.condition == Condition::Outdated && view.inputs.is_some() && views.is_rebuildable(name) != Some(false) {
        return Ok(None);
    }
    views.rebuild_loss(name, &|| false)
}

fn not_on_voters(view: &str) -> String {
    format!(
        "view \"{view}\" could not be built again after --keep, and is not on a majority of the voters; run ALTER … RESET \
         (members), and try again when daybook.placements shows it as live on the voters"
    )
}

/// Begins a plan. It has a refusal for each view in the request that does not exist, or is to be both rebuilt and kept.
fn check_names(survey: &Survey, request: &ErasureRequest) -> ErasurePlan {
    let unknown = request.rebuild.iter().chain(&request.keep).filter(|name| !survey.views.contains_key(*name));
    let unknown = unknown.map(|name| format!("materialized view \"{name}\" does not exist"));
    let both = request.keep.iter().filter(|name| request.rebuild.contains(name));
    let both = both.map(|name| format!("view \"{name}\" cannot be both rebuilt and kept"));
    ErasurePlan { refusals: unknown.chain(both).collect(), ..ErasurePlan::default() }
}

/// A refusal for each table in which the erasure selects a record by something else than its key. Removing only the
/// last record of a key would make the record before it the row.
fn revived_rows(survey: &Survey, parts_of_keys: &[(TopicId, PartitionIndex, Offset)]) -> Vec<String> {
    let refusal = |table: &TableDefinition| {
        let topic = survey.catalog.topic(&table.topic).filter(|_| table.replaces_by_key())?;
        let (_, index, offset) = parts_of_keys.iter().find(|(id, ..)| *id == topic.id)?;
        Some(format!(
            "the record at {}:{offset} of topic {} has a key in table \"{}\", where an older value could take its place; \
             erase by key, or erase fields",
            index.0, topic.name, table.name
        ))
    };
    survey.definitions.tables().filter_map(refusal).collect()
}

/// For a producer's topic, a request names fields and not columns. A renamed column keeps its field, so an erasure of the
/// field with its new name does not reach its values.
fn report_renamed_columns(survey: &Survey, request: &ErasureRequest, plan: &mut ErasurePlan) {
    let is_erased = |name: &str| survey.catalog.topic(name).is_some_and(|topic| request.topics.contains(&topic.id));
    let is_named = |name: &str| {
        request.fields.iter().filter_map(|steps| steps.first()).any(|first| first.eq_ignore_ascii_case(name))
    };

    for table in survey.definitions.tables().filter(|table| table.own_topic.is_none() && is_erased(&table.topic)) {
        for (at, column) in table.columns.iter().enumerate() {
            let name = &column.name;
            let Some(field) = table.field_of(at).filter(|field| is_named(name) && !is_named(field)) else { continue };
            let location = format!("column \"{name}\" of table \"{}\"", table.name);
            let cause = format!("is the field \"{field}\" in the records; name that field to erase it");
            plan.steps.push((location, cause));
        }
    }
}

/// A refusal for each table in which an erased field is a NOT NULL column. The table would reject the changed records,
/// and so lose their other columns too.
fn rejected_rows(survey: &Survey, request: &ErasureRequest) -> Vec<String> {
    let is_erased = |name: &str| survey.catalog.topic(name).is_some_and(|topic| request.topics.contains(&topic.id));
    let refusal = |(table, column): (String, String)| {
        format!(
            "table \"{table}\" would get invalid records, because its column \"{column}\" is NOT NULL; define it without that, \
             or erase whole records and write them again without the data"
        )
    };
    required_columns(&survey.definitions, is_erased, &request.fields).into_iter().map(refusal).collect()
}

/// The tables in which one of `fields` cannot become null, each with that column. `is_erased` selects topics by name.
pub fn required_columns(
    definitions: &SqlCatalog,
    is_erased: impl Fn(&str) -> bool,
    fields: &[Vec<String>],
) -> Vec<(String, String)> {
    let required = |table: &TableDefinition| {
        let column = fields.iter().find_map(|steps| table.column_requiring(steps))?;
        is_erased(&table.topic).then(|| (table.name.clone(), column.name.clone()))
    };
    definitions.tables().filter_map(required).collect()
}
