//! Decides for whom, and for how long, a plan can be cached.
//!
//! The optimizer computes a *stable* function such as `current_schema()` once, and puts its value into the plan. A
//! volatile function of a session, such as `nextval`, refers to that session. So the functions and the inputs of a plan
//! decide its [`Reuse`]. Every cache also compares the definitions and the row policies.

use std::sync::{Arc, Weak};

use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::{Expr, LogicalPlan, Volatility};
use daybook_query::{NOW_FUNCTIONS, SqlError, to_sql_error, visit_plan_expressions};
use daybook_sql_catalog::SqlCatalog;

use super::catalog::cache::Catalogs;
use super::functions::{CURRENT_SETTING, is_of_session};
use super::names::SessionNames;
use crate::context::engine_context::EngineContext;

/// The built-in functions whose values change only with the settings of a session.
const SESSION_CONSTANTS: [&str; 4] = ["version", "current_database", "current_user", "inet_server_addr"];

#[derive(Clone, Debug)]
pub(crate) enum Reuse {
    Never,
    /// In its own session, until the settings change.
    InSession {
        /// The functions of a session refuse to write if they were made for a read-only transaction.
        is_read_only: bool,
        /// Set if it has read the catalogs.
        catalogs: Option<Weak<Catalogs>>,
    },
    Everywhere,
}

/// The kinds of functions that a plan calls, apart from the immutable ones.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Calls {
    pub has_now: bool,
    pub has_volatile: bool,
    /// Stable functions that depend on the settings of the server, and perhaps on the catalog and the rights.
    has_constants: bool,
    has_catalog_functions: bool,
    /// Any other stable functions, such as `current_date`.
    has_others: bool,
}

impl Calls {
    pub fn of(plan: &LogicalPlan) -> Result<Self, SqlError> {
        let mut calls = Self::default();
        let visited = visit_plan_expressions(plan, &mut |_, part| {
            calls.add(part);
            Ok(TreeNodeRecursion::Continue)
        });
        visited.map(|_| calls).map_err(to_sql_error)
    }

    pub fn are_immutable(self) -> bool {
        !(self.has_now || self.has_volatile || self.has_constants || self.has_catalog_functions || self.has_others)
    }

    /// For a plan in which `now()` is a parameter. Call it before the plan is optimized.
    pub fn reuse(self, names: &SessionNames) -> Reuse {
        let uses = names.uses();
        let reads_catalogs = uses.system || self.has_catalog_functions;
        let catalogs =
            reads_catalogs.then(|| uses.catalogs.or_else(|| Some(Arc::downgrade(&names.catalogs()?)))).flatten();

        if self.has_others || uses.states || uses.files || reads_catalogs && catalogs.is_none() {
            Reuse::Never
        } else if reads_catalogs || self.has_volatile || self.has_constants {
            Reuse::InSession { is_read_only: names.settings.shows_read_only(), catalogs }
        } else {
            Reuse::Everywhere
        }
    }

    fn add(&mut self, value: &Expr) {
        let Expr::ScalarFunction(call) = value else {
            let volatility = match value {
                Expr::AggregateFunction(call) => call.func.signature().volatility,
                Expr::WindowFunction(call) => call.fun.signature().volatility,
                Expr::ScalarVariable(..) => Volatility::Stable,
                _ => Volatility::Immutable,
            };
            self.has_others |= volatility != Volatility::Immutable;
            self.has_volatile |= value.is_volatile_node();
            return;
        };

        let kind = match (call.func.signature().volatility, call.name()) {
            (Volatility::Immutable, _) => return,
            (Volatility::Volatile, _) => &mut self.has_volatile,
            (_, name) if NOW_FUNCTIONS.contains(&name) => &mut self.has_now,
            (_, name) if SESSION_CONSTANTS.contains(&name) => &mut self.has_constants,
            (_, name) if name != CURRENT_SETTING && is_of_session(&call.func) => &mut self.has_catalog_functions,
            _ => &mut self.has_others,
        };
        *kind = true;
    }
}

impl Reuse {
    /// Whether a session that has the plan in its cache may run it now.
    pub fn allows(&self, shared: &EngineContext, definitions: &Arc<SqlCatalog>, is_read_only: bool) -> bool {
        let is_current =
            |catalogs: &Weak<Catalogs>| catalogs.upgrade().is_some_and(|own| own.is_current(shared, definitions));
        match self {
            Self::Never => false,
            Self::InSession { is_read_only: own, catalogs } => {
                *own == is_read_only && catalogs.as_ref().is_none_or(is_current)
            }
            Self::Everywhere => true,
        }
    }
}
