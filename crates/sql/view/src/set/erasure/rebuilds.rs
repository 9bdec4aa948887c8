//! Replaces the materialized views that can contain the records of an erased person (the *outdated* views).
//!
//! The effect of one record cannot be found in the state of arbitrary operators, so the view is built again from the
//! remaining records. The old view serves reads until then.
//!
//! For example, `totals` is outdated. `erasure.rs` calls `rebuild_outdated` repeatedly, with a `Survey` that has
//! the present condition of all views. The first call prepares the change that creates `totals (erasure)` with the same
//! query. Later calls return only the reason for waiting, until that replacement has caught up on all members. The next
//! call prepares the change that switches `totals` to it. Each change lists the versions of the definitions on which it
//! relies (`expected`), so the log refuses it if a user has altered one meanwhile.
//!
//! Outdated views that read each other form a *group*. They are built together and switch in one entry, so that no new
//! state reads an old one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_command::{ChangeDefinitions, DefinitionChange, DropDefinition};
use daybook_types::Lsn;

use super::affected::{Condition, PURPOSE, Survey, SurveyedView};
use crate::read::handle::ViewHandle;
use crate::read::outbox::awaits_sink;
use crate::relation::StoredRelation;
use crate::set::draft::{Draft, DraftError, Replacement};
use crate::set::views::Views;
use crate::types::status::ViewState;

/// A replacement is ready when it is at most this far behind.
const LAG_MS_MAX: u64 = 1000;
const BUILDING: &str = "it is being built again";

enum Next {
    Propose(ChangeDefinitions),
    Wait(String),
}

/// Adds the next changes of definitions to `changes`, and returns what each outdated view waits for. It also drops
/// the replacements that an erasure no longer needs, and those of statements that have read erased records.
pub(super) fn rebuild_outdated(
    views: &Views,
    survey: &Survey,
    changes: &mut Vec<ChangeDefinitions>,
) -> BTreeMap<String, String> {
    let mut reasons = BTreeMap::new();
    let mut needed = BTreeSet::new();
    for group in groups(survey) {
        let reason = match next_step(views, survey, &group, &mut needed) {
            Ok(Next::Propose(change)) => {
                changes.push(change);
                BUILDING.to_owned()
            }
            Ok(Next::Wait(reason)) => reason,
            Err(error) => format!("it cannot be built again: {error}; replace or drop it"),
        };
        reasons.extend(group.into_iter().map(|name| (name, reason.clone())));
    }

    for (name, view) in &survey.views {
        if view.is_foreign_outdated() || view.is_rebuild() && !needed.contains(name) {
            let removal = DropDefinition { kind: view.definition.kind, name: name.clone(), cascade: true };
            let expected = vec![(name.clone(), view.definition.altered)];
            changes.push(ChangeDefinitions { expected, changes: vec![DefinitionChange::Drop(removal)] });
        }
    }
    reasons
}

/// The new state that an erasure is building for the view `name`, or to which a statement is about to switch.
pub(crate) fn imminent_replacement(views: &Views, name: &str) -> Option<Arc<StoredRelation>> {
    views.running_state(&format!("{name} ({PURPOSE})")).or_else(|| views.announced_replacement(name))
}

/// Why an outdated view is not rebuilt. The request has checked this, but retention or a restore can have followed.
fn obstacle(views: &Views, view: &SurveyedView) -> Option<String> {
    let name = &view.definition.name;
    if view.inputs.is_none() {
        return Some(format!("view \"{name}\" is not running; see daybook.views, and correct or drop it"));
    }

    let is_allowed = view.last.as_ref().is_some_and(|last| last.rebuilt_views.contains(name));
    (!is_allowed && views.is_rebuildable(name) == Some(false)).then(|| {
        format!("input of view \"{name}\" is no longer available; repeat the erasure with --rebuild or --keep")
    })
}

/// A later erasure does not restart a build, so that frequent erasures cannot prevent its end.
fn next_step(
    views: &Views,
    survey: &Survey,
    group: &BTreeSet<String>,
    needed: &mut BTreeSet<String>,
) -> Result<Next, DraftError> {
    let mut draft = Draft::new(views.clone(), Arc::clone(&survey.definitions));
    group.iter().try_for_each(|name| draft.rebuild(name))?;
    let replacements = draft.replacements_for(PURPOSE);
    let names = || replacements.iter().map(|replacement| replacement.create.name.clone());

    // The draft is computed again in each round. If its replacements exist already, only the switch remains.
    let created = created_at(survey, &replacements);
    needed.extend(names().filter(|_| created.is_some()));
    if let Some(reason) = group.iter().find_map(|name| obstacle(views, &survey.views[name])) {
        return Ok(Next::Wait(reason));
    }

    let mut expected = Vec::from_iter(draft.expected(&survey.definitions)?);
    let Some(created) = created else {
        if let Some(name) = names().find(|name| survey.definitions.get(name).is_some()) {
            return Ok(Next::Wait(format!("it is built again after \"{name}\" is dropped")));
        }
        let changes = replacements.iter().flat_map(Replacement::creation).collect();
        return Ok(Next::Propose(ChangeDefinitions { expected, changes }));
    };
    if let Some(reason) = replacements.iter().find_map(|replacement| unfinished(views, survey, replacement)) {
        return Ok(Next::Wait(reason));
    }

    expected.extend(names().map(|name| (name, created)));
    draft.switch_to(&replacements, created)?;
    Ok(Next::Propose(ChangeDefinitions { expected, changes: draft.changes().cloned().collect() }))
}

/// Why the view cannot switch to this replacement yet. `None` if it can. Rows for which its query fails do not
/// delay the switch, because an ordinary query would fail for them too.
fn unfinished(views: &Views, survey: &Survey, Replacement { view, create, .. }: &Replacement) -> Option<String> {
    let shared = &survey.views[&create.name].shared;
    let status = ViewHandle::new(Arc::clone(shared)).status();
    match status.state {
        ViewState::Stalled { reason } => Some(format!("the new state of view \"{view}\" is stalled: {reason}")),
        ViewState::Live | ViewState::Elsewhere
            if awaits_sink(shared, &views.locator().other_copies(&survey.views[&create.name].state), false) =>
        {
            Some(format!("the sink of view \"{view}\" must first deliver a batch; see daybook.sinks"))
        }
        ViewState::Live if status.lag_ms <= LAG_MS_MAX => {
            views.building_member(&create.name).map(|node| format!("{BUILDING} on node {node}"))
        }
        ViewState::Elsewhere => match views.building_member(&create.name) {
            Some(node) => Some(format!("{BUILDING} on node {node}")),
            None => views
                .failure_elsewhere(&create.name)
                .map(|cause| format!("view \"{view}\" is not built again, because {cause}")),
        },
        _ => Some(BUILDING.to_owned()),
    }
}

/// The entry that has created exactly these replacements.
fn created_at(survey: &Survey, replacements: &[Replacement]) -> Option<Lsn> {
    let mut lsns = replacements.iter().map(|Replacement { create, .. }| {
        let found = &survey.views.get(&create.name)?.definition;
        (found.text == create.text).then_some(found.altered)
    });
    let first = lsns.next()??;
    lsns.all(|lsn| lsn == Some(first)).then_some(first)
}

/// The outdated views, divided so that none reads a view of another group.
fn groups(survey: &Survey) -> Vec<BTreeSet<String>> {
    let is_outdated = |name: &String| survey.views.get(name).is_some_and(|view| view.condition == Condition::Outdated);

    let mut groups: Vec<BTreeSet<String>> = Vec::new();
    for (name, view) in survey.named_views().filter(|(name, _)| is_outdated(name)) {
        let linked = BTreeSet::from_iter(view.upstreams.iter().filter(|name| is_outdated(name)).chain([name]).cloned());
        let mut merged = BTreeSet::from_iter(groups.extract_if(.., |group| !group.is_disjoint(&linked)).flatten());
        merged.extend(linked);
        groups.push(merged);
    }
    groups
}
