//! Finds the tables and views that can still contain the records of an erased person.
//!
//! An *erasure* removes records from topics, but a view has their values in its sums and joins, where they cannot be
//! searched for. So this file reads no rows, and compares LSNs instead. A view is *outdated* if one of its topics had
//! an erasure after its stored state was created, or if it has read a view that was outdated. A table records itself
//! which erasures it has applied.
//!
//! For example, `totals` was built at LSN 100, and its topic has an erasure at LSN 150. It is `Outdated`, and so is a
//! view that reads it. When a build from LSN 160 has replaced it, it is `Clean`.
//!
//! `survey` returns this verdict for all relations of this member, together with the catalog and the erasures
//! from which it was made. `erasure.rs` decides from that `Survey` what to build again, and `plan.rs` uses it to
//! show the effects of an erasure in advance.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use daybook_catalog::Catalog;
use daybook_handle::{DefinitionKind, Erasure, Erasures, LocationReport};
use daybook_sql_catalog::{Binding, CatalogItem, SqlCatalog};
use daybook_table::Relation;
use daybook_types::{Lsn, TopicId};

use crate::relation::StoredRelation;
use crate::relation::links::Role;
use crate::set::views::{Listed, Views};
use crate::store::state_dir::{has_checkpoint, state_name};
use crate::types::status::ViewState;

/// Appears in the temporary name of a state that is built for an erasure, as in `totals (erasure)`.
pub(super) const PURPOSE: &str = "erasure";

/// All materialized views, as of definitions that are not older than the erasures.
pub(super) struct Survey {
    pub erasures: Arc<Erasures>,
    pub definitions: Arc<SqlCatalog>,
    pub catalog: Arc<Catalog>,
    pub views: BTreeMap<String, SurveyedView>,
    /// The tables with keys, by their names. They apply erasures by themselves.
    pub tables: BTreeMap<String, SurveyedView>,
    /// See [`crate::ViewOptions::sink_keeps_earlier_rows`].
    pub sink_keeps_earlier_rows: fn(&str) -> bool,
}

pub(super) struct SurveyedView {
    pub definition: Arc<CatalogItem>,
    pub shared: Arc<StoredRelation>,
    pub state: String,
    pub is_replacement: bool,
    /// `None` if the view has no plan.
    pub inputs: Option<Vec<Arc<Relation>>>,
    /// What it reads directly.
    pub upstreams: Vec<String>,
    pub topics: BTreeSet<TopicId>,
    /// Its own topics, and those that it reads through other views, unless the user has chosen to keep such a view.
    pub all_topics: BTreeSet<TopicId>,
    /// The last erasure of `all_topics`. Its choice between rebuilding and keeping also applies to the earlier ones.
    pub last: Option<Arc<Erasure>>,
    /// The LSN of the switch, if the state was built for an erasure.
    pub rebuilt_at: Option<Lsn>,
    pub condition: Condition,
    /// The state has no record that was erased up to this LSN.
    pub done: Lsn,
    /// The files have no record that was erased up to this LSN. A table cleans them after it has removed the rows.
    pub cleaned: Lsn,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Clean,
    Outdated,
    /// Outdated, but the user has chosen not to rebuild it.
    Kept,
}

/// Whether an erasure has yet to replace the view. Slower than [`crate::ViewHandle::has_erased_rows`], but never late.
pub fn awaits_erasure(views: &Views, name: &str) -> bool {
    let condition = survey(views).and_then(|survey| Some(survey.views.get(name)?.condition));
    condition == Some(Condition::Outdated)
}

/// Whether `view` can show erased records, because an erasure has yet to replace it. Fast, and never late.
pub fn has_erased_rows(views: &Views, view: &crate::read::handle::ViewHandle) -> bool {
    let is_judged = view.shared.registration.judged_erasure() >= views.shard().erasures().last_lsn();
    // The rounds judge only the present states, and `view` can be replaced while this waits for a survey.
    let was_replaced_with_erased_rows = || {
        let erasures = views.shard().erasures();
        let is_erased = |topic: &TopicId| erasures.last_of(*topic) > view.shared.free_of_erased_up_to();
        matches!(view.shared.links().role, Role::Replaced { .. }) && view.shared.all_topics().iter().any(is_erased)
    };
    view.has_erased_rows() || !is_judged && (awaits_erasure(views, &view.name()) || was_replaced_with_erased_rows())
}

/// `None` if the views are closed.
pub(super) fn survey(views: &Views) -> Option<Survey> {
    let erasures = views.shard().erasures();
    views.follow_definitions();

    let (definitions, relations) = views.listing()?;
    let mut survey = Survey {
        erasures,
        definitions: Arc::clone(&definitions),
        catalog: views.shard().catalog(),
        views: BTreeMap::new(),
        tables: BTreeMap::new(),
        sink_keeps_earlier_rows: views.options().sink_keeps_earlier_rows,
    };
    for (name, Listed { shared, dir, .. }) in relations.iter().filter(|(_, listed)| listed.shared.is_table) {
        let Some(definition) = definitions.get(name) else { continue };
        survey.tables.insert(name.clone(), survey.judge_table(Arc::clone(definition), Arc::clone(shared), dir));
    }
    for definition in definitions.inputs_first() {
        let Some(view) = relations.get(&definition.name).filter(|listed| !listed.shared.is_table) else { continue };
        let shared = Arc::clone(&view.shared);
        let inputs = view.inputs.clone();
        // The state can also have records of a topic that was deleted.
        let mut topics = BTreeSet::from_iter(shared.status.details().names.keys().copied());
        match inputs.clone().or_else(|| views.bound_topics(&definition.name)) {
            Some(read) => topics.extend(read.iter().flat_map(|input| survey.topics_of(input))),
            None => topics.extend(survey.catalog.topics().map(|topic| topic.id)),
        }

        let view = SurveyedView { inputs, ..survey.judge(definition, shared, topics) };
        survey.views.insert(view.definition.name.clone(), view);
    }
    Some(survey)
}

impl Survey {
    /// All materialized views except the replacements that are being built.
    pub fn named_views(&self) -> impl Iterator<Item = (&String, &SurveyedView)> {
        self.views.iter().filter(|(_, view)| !view.is_replacement)
    }

    /// A materialized view, or a table with stored rows.
    pub fn relation(&self, name: &str) -> Option<&SurveyedView> {
        self.views.get(name).or(self.tables.get(name))
    }

    pub fn topics_of(&self, input: &Relation) -> Vec<TopicId> {
        input.topics(&self.catalog).unwrap_or_default()
    }

    /// Whether one of `topics` is derived from another topic. Their readers are always reported, so that the report can name
    /// them if an erasure does not reach such a topic.
    pub fn has_derived(&self, topics: &BTreeSet<TopicId>) -> bool {
        topics.iter().filter_map(|id| self.catalog.topic_by_id(*id)).any(|topic| !topic.derived_from.is_empty())
    }

    /// The location and the topic of each table over a derived topic. The location of a topic with the same name is enough.
    pub fn derived_tables(&self) -> impl Iterator<Item = (String, TopicId)> {
        self.definitions.of_kind(DefinitionKind::Table).filter_map(|definition| {
            let table = definition.table().ok().filter(|table| table.topic != definition.name)?;
            let topic = self.catalog.topic(&table.topic).filter(|topic| !topic.derived_from.is_empty())?;
            Some((format!("table {}", definition.name), topic.id))
        })
    }

    /// Decides how far a table has applied the erasures. It is never read with erased rows, so this matters only for
    /// the report.
    fn judge_table(&self, definition: Arc<CatalogItem>, shared: Arc<StoredRelation>, dir: &Path) -> SurveyedView {
        let topics = BTreeSet::from_iter(definition.relation().map(|table| self.topics_of(table)).unwrap_or_default());
        let last = erasures_of(&self.erasures, &topics).next().filter(|last| last.lsn >= definition.created).cloned();

        // The state that is arriving from another member can be older than the erasure.
        let is_copying = matches!(shared.status.state(), ViewState::Copying { .. });
        let identity =
            shared.states.read().as_deref().and_then(|published| Some(published.table.as_ref()?.identity.clone()));
        let judge = |reached: Option<Lsn>| {
            // A closed table does not show what it has applied. If it has stored data, it is assumed to have applied
            // nothing, and otherwise it is clean.
            let reached = reached.or_else(|| (is_copying || has_checkpoint(dir)).then_some(Lsn(0)));
            match reached.filter(|reached| last.as_ref().is_some_and(|last| *reached < last.lsn)) {
                Some(reached) => (Condition::Outdated, reached.max(before(definition.created))),
                None => (Condition::Clean, self.erasures.last_lsn()),
            }
        };
        let (condition, done) = judge(identity.as_ref().map(|identity| identity.erased));
        let (_, cleaned) = judge(identity.map(|identity| identity.cleaned));

        SurveyedView {
            definition,
            shared,
            state: state_name(dir),
            is_replacement: false,
            inputs: None,
            upstreams: Vec::new(),
            all_topics: topics.clone(),
            topics,
            last,
            rebuilt_at: None,
            condition,
            done,
            cleaned,
        }
    }

    /// Decides whether a view can contain erased records. The views that it reads must already be in the survey.
    fn judge(
        &self,
        definition: Arc<CatalogItem>,
        shared: Arc<StoredRelation>,
        topics: BTreeSet<TopicId>,
    ) -> SurveyedView {
        let binding = Binding::of(&definition);
        let (state, origin) = binding.origin.clone().map(|origin| (origin.state, origin.lsn)).unwrap_or_default();
        let read = binding.results().filter_map(|name| self.views.get(name));
        let read = Vec::from_iter(read.filter(|view| view.condition != Condition::Kept));

        let all_topics = BTreeSet::from_iter(read.iter().flat_map(|view| &view.all_topics).chain(&topics).copied());
        let last = erasures_of(&self.erasures, &all_topics).next().cloned();

        // A view that is younger than the erasure can still have read the earlier state of another view.
        let rebuilt_at = binding.rebuilt_at();
        let has_read_outdated = read
            .iter()
            .any(|view| view.condition == Condition::Outdated || view.rebuilt_at > rebuilt_at.or(Some(origin)));
        let (condition, done) = match last.as_ref().filter(|last| last.lsn >= origin || has_read_outdated) {
            None => (Condition::Clean, self.erasures.last_lsn()),
            Some(last) => (
                if last.kept_views.contains(&state) { Condition::Kept } else { Condition::Outdated },
                read.iter().map(|view| view.done).fold(before(origin.min(last.lsn)), Lsn::min),
            ),
        };

        SurveyedView {
            definition,
            shared,
            state,
            is_replacement: binding.future_name.is_some(),
            inputs: None,
            upstreams: binding.results().cloned().collect(),
            topics,
            all_topics,
            last,
            rebuilt_at,
            condition,
            done,
            cleaned: done,
        }
    }
}

impl SurveyedView {
    /// Whether it is a replacement that is built for an erasure.
    pub fn is_rebuild(&self) -> bool {
        self.is_replacement && self.definition.name.ends_with(&format!("({PURPOSE})"))
    }

    /// Whether it is an outdated replacement that a statement has created.
    pub fn is_foreign_outdated(&self) -> bool {
        self.is_replacement && !self.is_rebuild() && self.condition == Condition::Outdated
    }
}

/// A location that waits for the erasures of `topics` after `done`.
pub(super) fn location_report(location: String, topics: Vec<TopicId>, done: Lsn, reason: &str) -> LocationReport {
    LocationReport { place: location, topics, done, reason: reason.to_owned(), ..LocationReport::default() }
}

/// The erasures of any of `topics`, beginning with the last.
pub(super) fn erasures_of<'a>(
    erasures: &'a Erasures,
    topics: &'a BTreeSet<TopicId>,
) -> impl Iterator<Item = &'a Arc<daybook_handle::Erasure>> {
    erasures.iter().rev().filter(move |erasure| erasure.rules.iter().any(|rule| topics.contains(&rule.topic)))
}

pub(super) fn before(lsn: Lsn) -> Lsn {
    Lsn(lsn.0.saturating_sub(1))
}
