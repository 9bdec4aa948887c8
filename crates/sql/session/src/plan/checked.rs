//! The check that every plan passes before it reads rows.
//!
//! Planning checks the right to read each relation, and adds its row policies. But a plan can be cached, and a statement can
//! wait for its position. For example, `SELECT * FROM pay AS OF LSN 900` is planned at LSN 800, the right is revoked at 850,
//! and a row is written at 860. Rights change in the order of the log, so a check after the position is reached includes
//! every revocation before the rows at that position.
//!
//! Invariant: only [`Planned::check`] gives access to the operators of a plan. A subscription has no single position, so it
//! calls [`check_inputs`] for each batch.
//!
//! The *position* of a statement is the LSN at which it reads. `Planned` (`plan.rs`) is an optimized plan, together
//! with the catalog in which it was made (`definitions`), its inputs (`uses`) and its row policies. The check compares
//! these with the present catalog and rights.

use std::sync::Arc;

use datafusion::logical_expr::LogicalPlan;
use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_text::is_temporary;
use daybook_types::Lsn;

use super::Planned;
use super::applied_policies::AppliedPolicies;
use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::Readable;
use crate::authorize::row_security::changed_restrictions;
use crate::context::read_at::ReadAt;
use crate::scan::short_plan::{Refusal, ShortPlan};

/// The operators of a plan. The fields are private, so that no other module can run them.
#[derive(Clone, Debug)]
pub(crate) struct UncheckedPlan {
    operators: Operators,
    /// Whether it was planned without its row policies, only to find its inputs and columns.
    is_inspected: bool,
}

/// A short plan runs in the place of the logical one, unless it gives up.
#[derive(Clone, Debug)]
pub(crate) enum Operators {
    Optimized(LogicalPlan, Result<Arc<ShortPlan>, Refusal>),
    /// The logical plan calls `now()`, so each execution that needs it must optimize it.
    AwaitingClock(LogicalPlan, Result<Arc<ShortPlan>, Refusal>),
    /// A plan for all queries of a shape.
    Shared(Result<Arc<ShortPlan>, Refusal>),
}

/// A plan that its user may run at `lsn`.
pub(crate) struct CheckedPlan<'a> {
    pub operators: &'a Operators,
    pub lsn: Lsn,
}

/// Why a plan may no longer read its inputs.
pub(crate) enum InputRefusal {
    Denied(Readable),
    PoliciesChanged,
    /// The owner of one of the inputs has lost a right.
    Stopped(SqlError),
}

impl UncheckedPlan {
    pub(super) fn new(operators: Operators, is_inspected: bool) -> Self {
        Self { operators, is_inspected }
    }

    /// Omits the logical plan, whose scans refer to one session.
    pub(super) fn only_short(&self) -> Self {
        let short = self.operators.short().map(Arc::clone).map_err(Refusal::clone);
        Self::new(Operators::Shared(short), self.is_inspected)
    }

    pub fn is_short(&self) -> bool {
        self.operators.short().is_ok()
    }

    /// The operators as `EXPLAIN VERBOSE` shows them.
    pub fn description(&self) -> String {
        match &self.operators {
            Operators::Optimized(plan, _) | Operators::AwaitingClock(plan, _) => {
                plan.display_indent_schema().to_string()
            }
            Operators::Shared(_) => String::new(),
        }
    }
}

impl Operators {
    pub fn short(&self) -> Result<&Arc<ShortPlan>, &Refusal> {
        match self {
            Self::Optimized(_, short) | Self::AwaitingClock(_, short) | Self::Shared(short) => short.as_ref(),
        }
    }
}

impl Planned {
    /// Fails unless the user may run the plan at `lsn`, which this member must have applied. `is_past` says that the client
    /// has chosen that position.
    pub fn check(
        &self,
        privileges: &Privileges,
        at: &ReadAt,
        lsn: Lsn,
        is_past: bool,
    ) -> Result<CheckedPlan<'_>, SqlError> {
        let UncheckedPlan { operators, is_inspected } = &self.operators;
        assert!(!is_inspected, "a plan without its row policies must not run");
        self.authorize_past(privileges, is_past)?;

        let current = at.definitions(&privileges.shared);
        if self.has_replaced_query(privileges, &self.definitions, &current) || self.has_outdated_draft(privileges) {
            return Err(changed_restrictions());
        }
        match check_inputs(
            privileges,
            &self.uses.reads,
            &self.uses.definitions,
            &self.policies,
            &self.definitions,
            &current,
        ) {
            Ok(()) => {
                self.check_values(&current, lsn, is_past)?;
                Ok(CheckedPlan { operators, lsn })
            }
            Err(InputRefusal::Denied(readable)) => Err(privileges.deny_read(&readable)),
            Err(InputRefusal::Stopped(error)) => Err(error),
            Err(InputRefusal::PoliciesChanged) => Err(changed_restrictions()),
        }
    }

    /// Whether a materialized view of the plan has got another state.
    pub fn has_replaced_view(&self, shared: &crate::context::engine_context::EngineContext) -> bool {
        self.uses.views.iter().any(|(name, view)| shared.views.view(name).is_some_and(|now| !now.is_same(view)))
    }

    /// The part of [`Self::check`] for earlier versions of rows. It does not depend on the position.
    ///
    /// `AS OF` and `row_versions` can show rows that a view or a policy hides now. So they can need further rights on
    /// `view_inputs`, the relations behind the views and policies of the query.
    pub fn authorize_past(&self, privileges: &Privileges, is_past: bool) -> Result<(), SqlError> {
        if is_past {
            privileges.authorize_history(&self.uses.view_inputs)
        } else if self.uses.row_versions {
            privileges.authorize_past_policies(&self.uses.view_inputs)
        } else {
            Ok(())
        }
    }

    /// Whether a plain view or a function of the plan was replaced or dropped between `earlier` and `later`. Its new query can
    /// hide rows from the user that the old one shows.
    pub fn has_replaced_query(
        &self,
        privileges: &Privileges,
        earlier: &Arc<SqlCatalog>,
        later: &Arc<SqlCatalog>,
    ) -> bool {
        if Arc::ptr_eq(earlier, later) || privileges.identity.is_administrator() {
            return false;
        }

        let used = self
            .uses
            .definitions
            .iter()
            .filter(|name| !is_temporary(name))
            .filter_map(|name| self.definitions.get(name));
        let queries = used.filter(|used| matches!(used.kind, DefinitionKind::View | DefinitionKind::Function));
        queries
            .filter_map(|used| earlier.by_id(used.id))
            .any(|old| later.by_id(old.id).is_none_or(|new| new.text != old.text))
    }

    /// After a migration in a source's database, a column can lack its values for a while. Returns the first LSN at
    /// which the columns that the plan's policies and views read have their values. `None` while some are awaited.
    pub fn values_from(&self) -> Option<Lsn> {
        Some(self.policies.columns.values_from()?.max(self.columns_of_views.values_from()?))
    }

    /// Fails if a plain view or a policy of the plan reads a column that a migration in a source's database has changed
    /// since planning, or has left without values at `lsn`.
    fn check_values(&self, current: &SqlCatalog, lsn: Lsn, is_past: bool) -> Result<(), SqlError> {
        if !self.columns_of_views.are_current(current) {
            return Err(changed_restrictions());
        }
        // The policies of a write are listed even if this part of it reads no table.
        if !self.uses.needs_position() {
            return Ok(());
        }

        self.columns_of_views.check_at(lsn, is_past)?;
        self.policies.columns.check_at(lsn, is_past)?;
        if is_past {
            self.changed_columns.check_past(lsn)?;
        }
        if !self.uses.row_versions {
            return Ok(());
        }
        // `row_versions` returns the past versions of rows, so the columns must always have had their values. That is a
        // check of the past (`true`) at LSN 0.
        let of_all_versions = self.policies.columns.check_at(Lsn(0), true);
        of_all_versions.map_err(|error| error.with_hint("use AS OF instead of row_versions"))
    }

    /// A transaction that has changed definitions plans with its *draft*, a private copy of the catalog. Returns
    /// whether another session has changed a policy, a view or a function of this plan since that copy was made.
    fn has_outdated_draft(&self, privileges: &Privileges) -> bool {
        let Some(base) = privileges.base_of_draft() else { return false };
        let committed = privileges.shared.definitions();
        self.policies.differ_between(&privileges.identity, &base, &committed)
            || self.has_replaced_query(privileges, &base, &committed)
    }
}

/// Checks a plan against the `current` definitions and rights. `reads` is what its query names, and `definitions` is all that
/// it uses. Both have the names from `planned_with`.
pub(crate) fn check_inputs(
    privileges: &Privileges,
    reads: &[Readable],
    definitions: &[String],
    policies: &AppliedPolicies,
    planned_with: &Arc<SqlCatalog>,
    current: &Arc<SqlCatalog>,
) -> Result<(), InputRefusal> {
    let renamed = (!Arc::ptr_eq(planned_with, current))
        .then(|| Vec::from_iter(reads.iter().map(|read| read.renamed(planned_with, current))));
    if let Some(denied) = privileges.first_denied(renamed.as_deref().unwrap_or(reads)) {
        return Err(InputRefusal::Denied(denied.clone()));
    }

    if !policies.are_current(&privileges.identity, current) {
        return Err(InputRefusal::PoliciesChanged);
    }
    privileges.refuse_stopped(definitions, planned_with).map_err(InputRefusal::Stopped)
}
