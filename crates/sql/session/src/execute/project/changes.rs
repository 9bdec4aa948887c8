//! Whether a statement of a project has changed anything, and the list of changes that the client gets.
//!
//! A *project* is a folder of `CREATE` statements that `daybook apply` deploys. Each statement runs in a private copy
//! of the catalog. Comparing that copy before and after shows whether the server already had this definition.

use daybook_connector_statements::sink::sink_of_view;
use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::{Binding, CatalogItem, SqlCatalog};
use daybook_statement::has_same_words;
use daybook_view::Draft;

use crate::execute::pending::draft::sees_view;
use crate::execute::refuse_data_loss::{loss_by_drop, rebuild_loss, sink_with_failed_rows};
use crate::execute::session_state::SessionState;

/// The columns of the result of `APPLY PROJECT`.
pub(crate) const COLUMNS: [&str; 5] = ["action", "kind", "name", "detail", "loss"];

/// One row of that result.
#[derive(Clone)]
pub(crate) struct ListedChange {
    /// `create`, `replace`, `alter`, `drop`, `rebuild` or `adopt`. To adopt is to manage a definition that already
    /// existed.
    pub action: &'static str,
    pub kind: String,
    pub name: String,
    pub detail: String,
    /// What cannot be restored afterwards. Empty if nothing is lost.
    pub loss: String,
}

impl ListedChange {
    pub fn new(action: &'static str, kind: impl ToString, name: &str) -> Self {
        Self { action, kind: kind.to_string(), name: name.to_owned(), detail: String::new(), loss: String::new() }
    }

    pub fn of(action: &'static str, definition: &CatalogItem) -> Self {
        Self::new(action, definition.shown_kind(), definition.shown_name())
    }

    #[must_use]
    pub fn with_detail(self, detail: impl Into<String>) -> Self {
        Self { detail: detail.into(), ..self }
    }

    pub fn into_row(self) -> Vec<String> {
        vec![self.action.to_owned(), self.kind, self.name, self.detail, self.loss]
    }
}

/// The name of a definition that users would find changed in `after`, if there is one.
pub(crate) fn first_difference(before: &SqlCatalog, after: &SqlCatalog) -> Option<String> {
    let differs = |name: &&String| match (before.get(name), after.get(name)) {
        (Some(old), Some(new)) => !is_same((before, old), (after, new)),
        _ => true,
    };
    before.differences(after).find(differs).cloned()
}

fn is_same((before, old): (&SqlCatalog, &CatalogItem), (after, new): (&SqlCatalog, &CatalogItem)) -> bool {
    // A policy is compared by creating it again, which removes its comment.
    let has_same_properties = old.kind == DefinitionKind::Policy || old.properties == new.properties;
    let state = |item: &CatalogItem| item.binding().and_then(|_| Binding::of(item).origin);
    let has_same_statement = match old.shown_kind() {
        // Their shown statements hide the secrets.
        DefinitionKind::Sink | DefinitionKind::Source | DefinitionKind::Connection => old.text == new.text,
        _ => has_same_words(&before.shown(old, &[]), &after.shown(new, &[])),
    };

    (old.kind, &old.owner, &old.grants) == (new.kind, &new.owner, &new.grants)
        && has_same_properties
        && has_same_statement
        && state(old) == state(new)
        && old.indexes() == new.indexes()
}

/// Adds to `changes` which materialized views the finished `draft` (the private copy of the catalog) builds, and which
/// data it would lose because the log no longer has the input.
pub(crate) async fn add_builds_and_losses(
    session: &mut SessionState,
    draft: &Draft,
    changes: &mut Vec<ListedChange>,
) -> Result<(), SqlError> {
    let before = draft.base();
    let after = draft.definitions();

    for view in after.inputs_first().iter().filter(|view| view.binding().is_some()) {
        // Only materialized views have a binding. One with an `origin` keeps its stored state, and one with a
        // `future_name` is the hidden replacement of another view.
        if Binding::of(view).origin.is_some() || view.future_name().is_some() {
            continue;
        }
        let old = before.by_id(view.id).filter(|old| old.created != daybook_sql_catalog::UNCOMMITTED);
        let cause = match old {
            Some(old) => rebuild_loss(&session.shared, &old.name).await?,
            None => None,
        };

        let change = entry_of(session, changes, after, view, "rebuild");
        if change.detail.is_empty() {
            change.detail = if change.action == "rebuild" { "an input changes" } else { "is built" }.to_owned();
        }
        // A run describes its draft before each commit.
        for interruption in draft.interruptions(view).into_iter().filter(|_| old.is_some()) {
            if !change.detail.contains(interruption) {
                change.detail = format!("{}; {interruption}", change.detail);
            }
        }
        change.loss = cause.map(|cause| format!("a part of its result, because {cause}")).unwrap_or_default();
        if old.is_some_and(|old| sink_with_failed_rows(&session.shared, &old.name).is_some()) {
            change.loss = "the rows for which its query has failed, unless you first run DROP SINK".to_owned();
        }
    }

    for dropped in before.all().filter(|old| after.by_id(old.id).is_none()) {
        if let Some(loss) = loss_by_drop(&session.shared, dropped).await? {
            entry_of(session, changes, before, dropped, "drop").loss = loss;
        }
    }
    Ok(())
}

/// The entry for a definition, or for the sink to which it belongs. A new entry gets `action`.
fn entry_of<'c>(
    session: &SessionState,
    changes: &'c mut Vec<ListedChange>,
    definitions: &SqlCatalog,
    definition: &CatalogItem,
    action: &'static str,
) -> &'c mut ListedChange {
    let sink = sink_of_view(&definition.name).and_then(|sink| definitions.get(sink));
    let definition = sink.map_or(definition, |sink| sink);
    let mut entry = ListedChange::of(action, definition);
    if !sees_view(&session.privileges, definitions, &definition.name) {
        entry.name = "of another user".to_owned();
    }

    let is_listed = |other: &ListedChange| {
        (&other.kind, &other.name) == (&entry.kind, &entry.name) && !matches!(other.action, "alter" | "adopt")
    };
    let at = changes.iter().position(is_listed).unwrap_or(changes.len());
    if at == changes.len() {
        changes.push(entry);
    }
    &mut changes[at]
}
