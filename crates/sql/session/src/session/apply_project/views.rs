//! Creates or replaces the views of a *project*, a folder of `CREATE` statements that `daybook apply` deploys.
//! `declare.rs` calls `declare_view` for each, which usually runs `CREATE OR REPLACE`.
//!
//! That is not always possible. Suppose that the materialized view `totals` gets the option `refresh`. It is then *on a
//! schedule*: it runs its whole query periodically, and is stored in another way. So the old view is renamed to
//! `totals_before_apply`, a new `totals` is created, and the old one is dropped. Readers move to the new view by
//! themselves, but grants and row policies would not. Without its policies, the new view would show all rows. So these
//! *parts* are copied, whether or not the project has declared them.
//!
//! The methods extend `Deployment` (`apply_project.rs`), the state of one run, whose `execute` runs a statement in the
//! open transaction. A *dry run* rolls that transaction back at its end.

use std::collections::BTreeSet;

use daybook_command::DefinitionChange;
use daybook_handle::DefinitionKind;
use daybook_query::{CreateView, SqlError};
use daybook_sql_catalog::{
    CatalogItem, Commented, FORCED_ROW_SECURITY_KEY, IndexKind, REFRESH_OPTION, ROW_SECURITY_KEY, SqlCatalog,
};
use daybook_statement::{Kind, Statement, has_same_words};
use daybook_text::{quote_identifier, sqlstate};

use super::Deployment;
use crate::execute::dump::{index_statement, object_in_sql, sql_name};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::pending::change_together;
use crate::execute::project::changes::ListedChange;
use crate::execute::project::declaration::{Declaration, implied};
use crate::execute::project::managed::{KEY_PREFIX, Managed};

/// Follows the name of a view while a new one takes its place.
const FORMER: &str = "_before_apply";

impl Deployment<'_> {
    pub(super) async fn declare_view(
        &mut self,
        statement: &Statement,
        view: &CreateView,
        existing: Option<&CatalogItem>,
    ) -> Result<(), SqlError> {
        let definitions = self.session.state.definitions();
        let is_scheduled = view.options.contains_key(REFRESH_OPTION);
        // The statement of a view on a schedule runs its whole query, so an unchanged one is recognized by its text,
        // and is not run. For the same reason, a dry run creates such a view `WITH NO DATA`.
        if is_scheduled && existing.is_some_and(|old| has_same_words(&definitions.shown(old, &[]), &statement.text)) {
            return Ok(());
        }

        let mut view = view.clone();
        view.if_not_exists = false;
        view.or_replace = false;
        view.has_data &= !(is_scheduled && self.is_dry_run);
        let is_view =
            |old: &&CatalogItem| matches!(old.shown_kind(), DefinitionKind::View | DefinitionKind::MaterializedView);
        let Some(old) = existing.filter(is_view) else {
            return self.execute_as(statement, Kind::CreateView(view)).await;
        };

        let kind = if view.materialized { DefinitionKind::MaterializedView } else { DefinitionKind::View };
        if old.shown_kind() == kind && old.is_scheduled() == is_scheduled {
            let earlier_count = self.session.state.transaction.pending.len();
            let mut replacing = view.clone();
            replacing.or_replace = true;
            match self.execute_as(statement, Kind::CreateView(replacing)).await {
                // `OR REPLACE` can only add columns to a view on a schedule. For any other change of them, the view is
                // exchanged.
                Err(error) if is_scheduled && error.sqlstate == sqlstate::INVALID_TABLE_DEFINITION => {
                    self.take_back(earlier_count)
                }
                replaced => return replaced,
            }
        }
        self.exchange_view(statement, view, old).await
    }

    /// Whether the statement declares a view on a schedule that is new, or has another text than the existing one.
    pub(super) fn is_changed_schedule(&self, Declaration { statement, .. }: &Declaration) -> bool {
        let Kind::CreateView(view) = &*statement.kind else { return false };
        let definitions = self.session.state.definitions();
        let is_same = |old: &CatalogItem| has_same_words(&definitions.shown(old, &[]), &statement.text);
        view.options.contains_key(REFRESH_OPTION) && !definitions.get(&view.name).is_some_and(|old| is_same(old))
    }

    /// Refreshes the declared views on a schedule whose rows were computed with a definition that is now replaced.
    pub(super) async fn refresh_outdated(&mut self) -> Result<(), SqlError> {
        let definitions = self.session.state.definitions();
        let outdated = BTreeSet::from_iter(self.replaced.iter().flat_map(|name| definitions.dependents(name)));

        for view in definitions.inputs_first().iter().filter(|view| view.is_scheduled()) {
            let is_declared = self.declared.get(&view.name).is_some_and(|declared| declared.is_defined);
            if is_declared && outdated.contains(&view.name) && !self.replaced.contains(&view.name) {
                if !self.is_dry_run {
                    let refresh = format!("REFRESH MATERIALIZED VIEW {}", sql_name(&definitions, view));
                    self.execute(&implied(&refresh, None)?).await?;
                    self.end_stage().await?;
                }
                self.changes.push(ListedChange::of("rebuild", view).with_detail("an input changes"));
            }
        }
        Ok(())
    }

    /// Creates `view` with the name and the parts of `old`, and drops `old`.
    async fn exchange_view(
        &mut self,
        statement: &Statement,
        view: CreateView,
        old: &CatalogItem,
    ) -> Result<(), SqlError> {
        let before = self.session.state.definitions();
        self.remove_indexes(old, &old.indexes().into_keys().collect()).await?;
        let former = quote_identifier(&format!("{}{FORMER}", before.split_name(&old.name).1));
        let rename = format!("ALTER {} RENAME TO {former}", object_in_sql(&before, old));
        self.execute(&implied(&rename, Some(statement))?).await?;

        self.execute_as(statement, Kind::CreateView(view)).await?;
        self.copy_parts(statement, &before, old).await.map_err(|error| {
            let message =
                format!("view \"{}\" must be created again, but cannot keep its parts: {}", old.name, error.message);
            SqlError { message, position: None, ..error }
        })?;

        let definitions = self.session.state.definitions();
        if let Some(old) = definitions.by_id(old.id).and_then(|old| definitions.get(&old.name)) {
            self.execute(&implied(&format!("DROP {}", object_in_sql(&definitions, old)), Some(statement))?).await?;
        }
        Ok(())
    }

    /// Gives the view that has taken the name of `old` its row security, policies, indexes, grants, comments and owner.
    async fn copy_parts(&mut self, origin: &Statement, before: &SqlCatalog, old: &CatalogItem) -> Result<(), SqlError> {
        let definitions = self.session.state.definitions();
        let new = definitions.get(&old.name).ok_or_else(|| SqlError::unknown_relation(&old.name))?;

        // `managed` has the parts that the project declared in its last run. Those that the new view cannot have are
        // not copied, because the project may be about to remove them. If it keeps them, their own statements fail.
        let managed = Managed::of(old, self.project);
        let is_plain = new.kind == DefinitionKind::View;
        let mut statements = Vec::new();
        for (key, keyword) in [(ROW_SECURITY_KEY, "ENABLE"), (FORCED_ROW_SECURITY_KEY, "FORCE")] {
            if old.properties.contains_key(key) && !(is_plain && managed.properties.contains(key)) {
                statements.push(format!("ALTER TABLE {} {keyword} ROW LEVEL SECURITY", sql_name(&definitions, new)));
            }
        }
        for (name, index) in old.indexes().iter().filter(|_| !is_plain) {
            if index.kind == IndexKind::Plain || !managed.indexes.contains(name) {
                statements.push(index_statement(&definitions, new, name, index));
            }
        }

        // The `grants` of a policy are the roles to which it applies. One without roles is not copied, because its
        // statement would then mean all users.
        let protects_old = |policy: &CatalogItem| policy.as_policy().is_some_and(|(relation, _)| relation == old.name);
        let policies =
            before.of_kind(DefinitionKind::Policy).filter(|policy| protects_old(policy) && !policy.grants.is_empty());
        let mut changes = copied_grants(old, new);
        changes.extend(copied_properties(old));
        for policy in policies {
            statements.push(before.shown(policy, &[]));
            changes.extend(copied_properties(policy));
        }

        for text in statements {
            self.execute(&implied(&text, Some(origin))?).await?;
        }
        change_together(&mut self.session.state, vec![Change::Annotate(changes)]).await?;

        if let Some(owner) = old.owner.as_ref().filter(|_| old.owner != new.owner) {
            let alter = format!("ALTER {} OWNER TO {}", object_in_sql(&definitions, new), quote_identifier(owner));
            self.execute(&implied(&alter, Some(origin))?).await?;
        }
        Ok(())
    }
}

/// The changes that replace the grants of `new`, which it has from default privileges, with those of `old`.
fn copied_grants(old: &CatalogItem, new: &CatalogItem) -> Vec<DefinitionChange> {
    let revokes = new.grants.iter().map(|(grantee, privileges)| DefinitionChange::Revoke {
        name: new.name.clone(),
        grantee: grantee.clone(),
        privileges: privileges.iter().copied().collect(),
    });
    let grants = old.grants.iter().map(|(grantee, privileges)| DefinitionChange::Grant {
        name: new.name.clone(),
        grantee: grantee.clone(),
        privileges: privileges.iter().copied().collect(),
        must_exist: false,
    });
    revokes.chain(grants).collect()
}

/// The changes that give the definition with the name of `old` its comments, and what projects have declared for it.
fn copied_properties(old: &CatalogItem) -> Vec<DefinitionChange> {
    let copied = old.properties.iter().filter(|(key, _)| key.starts_with(KEY_PREFIX) || Commented::is_key(key));
    let set = |(key, value): (&String, &String)| DefinitionChange::SetProperty {
        name: old.name.clone(),
        key: key.clone(),
        value: Some(value.clone()),
        must_exist: Vec::new(),
    };
    copied.map(set).collect()
}
