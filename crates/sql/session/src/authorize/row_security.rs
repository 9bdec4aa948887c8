//! Decides which row policies apply to a user, and combines them into one condition (`docs/guides/row-security.md`).
//!
//! As in PostgreSQL, a row must satisfy at least one permissive policy and all restrictive ones. Which policies count
//! depends on the roles of the user, and on whether the statement reads, inserts, updates or deletes.
//! `plan/policies.rs` adds the condition to the plan.
//!
//! Invariant: a query never gets a relation with row security without this choice of policies. The choice does not
//! depend on the rule or grant that allows reading the relation. When it changes, a cached plan is discarded, and a
//! subscription ends.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, Value};
use daybook_auth::Identity;
use daybook_command::Privilege;
use daybook_handle::Definition;
use daybook_query::{CreatePolicy, PolicyCommand, SqlError};
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_text::sqlstate;

use crate::authorize::privileges::readable::is_restricted;

/// What a statement does with rows. It decides which conditions of which policies they must satisfy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RowAccess {
    pub command: PolicyCommand,
    pub rows: AccessedRows,
    /// Whether a write also reads the rows, so that the policies for SELECT apply too.
    pub is_read: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AccessedRows {
    Stored,
    /// The stored rows that a write has found by their keys.
    Existing,
    /// The rows that are being written.
    Proposed,
}

/// The error for a materialized view or a sink whose query has a relation in `restricted`.
pub(crate) fn refuse_stored_result(restricted: &[String]) -> Result<(), SqlError> {
    let Some(relation) = restricted.first() else { return Ok(()) };
    let message = format!("a materialized view or a sink cannot read \"{relation}\" through its row policies");
    Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
        .with_detail("a policy can depend on the session, but a stored result is the same for all readers")
        .with_hint("use a plain view, or let the owner of that relation create it and give it its own policies"))
}

/// The error for a statement that would run with a row policy or a view that another session has changed.
pub(crate) fn changed_restrictions() -> SqlError {
    let message = "another session has changed a row policy, a view or a function that this statement uses";
    SqlError::new(sqlstate::SERIALIZATION_FAILURE, message).with_hint("run the transaction again")
}

/// The identity whose policies apply in the query of `view`. `None` for the user of the session.
pub(crate) fn owner_of(view: &Definition, user: &Identity) -> Option<Identity> {
    let is_own = view.owner.as_deref() == Some(user.current_user());
    (!is_own).then(|| user.access().owner_of(view))
}

/// The policies of `relation` that apply to the `owner` of a view, or else to `user`. `None` if it gets all rows.
pub(crate) fn policies_for(
    user: &Identity,
    owner: Option<&Identity>,
    definitions: &SqlCatalog,
    relation: &Definition,
) -> Option<Vec<Arc<CatalogItem>>> {
    let identity = Some(owner.unwrap_or(user)).filter(|identity| is_restricted(identity, relation))?;

    // The groups of a JWT are unknown while its holder is absent, and a view must not escape a restriction for one of them.
    let has_unknown_roles = owner.is_some() && !identity.access().state().knows(identity.current_user());
    let applies = |policy: &&Arc<CatalogItem>| {
        identity.is_granted(policy, Privilege::Usage)
            || (has_unknown_roles && policy.policy().is_ok_and(|policy| policy.is_restrictive))
    };
    let policies = definitions.policies(&relation.name).filter_map(|policy| definitions.get(&policy.name));
    Some(policies.filter(applies).cloned().collect())
}

impl RowAccess {
    pub const READ: Self = Self { command: PolicyCommand::Select, rows: AccessedRows::Stored, is_read: false };

    /// The name of the relation in the internal schema of a write that has these rows of the written table.
    pub fn relation_name(self) -> String {
        format!("{:?} {:?} {}", self.command, self.rows, self.is_read)
    }

    /// The reverse of [`Self::relation_name`].
    pub fn of_relation(name: &str) -> Option<Self> {
        let all_rows = [AccessedRows::Stored, AccessedRows::Existing, AccessedRows::Proposed];
        let pairs = PolicyCommand::ALL.into_iter().flat_map(|command| all_rows.map(|rows| (command, rows)));
        let mut all = pairs.flat_map(|(command, rows)| [false, true].map(|is_read| Self { command, rows, is_read }));
        all.find(|access| access.relation_name() == name)
    }

    pub(crate) fn condition(self, definitions: &SqlCatalog, policies: &[Arc<CatalogItem>]) -> Result<Expr, SqlError> {
        let policies = policies.iter().map(|policy| definitions.effective_policy(policy));
        let policies = policies.collect::<Result<Vec<_>, _>>()?;

        let mut terms = vec![condition_of(&policies, self.command, self.rows == AccessedRows::Proposed)];
        if self.is_read {
            terms.push(condition_of(&policies, PolicyCommand::Select, false));
        }
        terms.dedup();
        Ok(combined(terms, &BinaryOperator::And))
    }
}

/// A row must satisfy one of the permissive policies for `command`, and all restrictive ones.
fn condition_of(policies: &[Cow<'_, CreatePolicy>], command: PolicyCommand, is_new_row: bool) -> Expr {
    let mut permissive = Vec::new();
    let mut restrictive = Vec::new();
    for policy in policies {
        let condition = policy.clauses.check.as_ref().filter(|_| is_new_row).or(policy.clauses.using.as_ref());
        if let Some(condition) = condition.filter(|_| [PolicyCommand::All, command].contains(&policy.command)) {
            let terms = if policy.is_restrictive { &mut restrictive } else { &mut permissive };
            terms.push(condition.tree());
        }
    }

    restrictive.push(combined(permissive, &BinaryOperator::Or));
    combined(restrictive, &BinaryOperator::And)
}

/// False without terms. The tree is balanced, so that many policies do not make it deep.
fn combined(mut terms: Vec<Expr>, op: &BinaryOperator) -> Expr {
    if terms.len() < 2 {
        return terms.pop().unwrap_or_else(|| Expr::value(Value::Boolean(false)));
    }
    let right = Box::new(combined(terms.split_off(terms.len() / 2), op));
    Expr::Nested(Box::new(Expr::BinaryOp { left: Box::new(combined(terms, op)), op: op.clone(), right }))
}
