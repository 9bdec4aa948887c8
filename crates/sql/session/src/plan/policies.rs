//! Adds the conditions of row policies to the relations that a query reads.
//!
//! A row policy limits the rows that a user gets, as in PostgreSQL. With `USING (tenant = current_user)` on `orders`,
//! `names.rs` gives the planner only the rows of `orders` that satisfy this condition. Inside a view, the policies of
//! the view's owner apply, unless the view has `security_invoker`. A condition can read other relations, whose policies
//! are added in the same way.
//!
//! In a policy, the user and the settings become constants, as in `tenant = 'ann'`. So the condition can use an index,
//! and a subscription can maintain it. In a plan that several sessions share, they become parameters.
//!
//! This file extends `SessionNames` (`names.rs`), the *resolver* that tells the planner what each name means. Each view
//! and each policy is planned with a changed copy of it. With `is_inside_view`, that copy checks no rights of the
//! reader, and `qualified()` makes it ignore the search path. `note` adds to `Uses`, the list of the plan's inputs,
//! whose `view_inputs` the user must be allowed to read in order to see the details of errors or past rows.
//! `bound_parameters` is set for a subscription, and `session_parameters` for a shared plan. A `RowAccess` says which
//! command accesses which rows, and so which policies apply.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{
    DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectNamePart, Value,
};
use daybook_auth::Identity;
use daybook_handle::DefinitionKind;
use daybook_query::{LOCKED_PREFIX, Named, Names, PolicyCommand, RowFilter, SqlError, build};
use daybook_sql_catalog::{CatalogItem, has_row_security};
use daybook_text::sqlstate;

use crate::authorize::privileges::readable::Readable;
use crate::authorize::row_security::{AccessedRows, RowAccess, owner_of, policies_for};
use crate::plan::names::SessionNames;
use crate::plan::session_values::SessionValue;

/// The functions whose values are those of the position that a query reads, besides those that end in `timestamp`.
const CLOCK_FUNCTIONS: [&str; 6] = ["now", "age", "today", "current_date", "current_time", "localtime"];

/// Where in a query a resolver is, as far as policies depend on that.
#[derive(Clone, Debug, Default)]
pub(crate) struct PolicyContext {
    /// Whose policies apply, if not those of the session's user.
    owner: Option<Identity>,
    /// In a materialized view, its owner. It is the invoker of the views with `security_invoker`.
    invoker: Option<Identity>,
    /// The policies that are being planned, outermost first: their relation, their user and their command.
    enclosing: Vec<(String, String, PolicyCommand)>,
    /// Whether the plan never runs. Policies are then only recorded.
    pub is_inspected: bool,
    /// Whether even a view with `security_invoker` needs no rights on its inputs.
    pub is_unchecked: bool,
}

impl PolicyContext {
    /// Whether the condition of a policy is being planned.
    pub fn is_in_policy(&self) -> bool {
        !self.enclosing.is_empty()
    }
}

impl SessionNames {
    /// The `rows` of `relation` that its policies allow. `resolver` makes the one for their conditions.
    pub(crate) fn with_policies(
        &self,
        rows: Named,
        relation: &CatalogItem,
        access: RowAccess,
        resolver: &dyn Fn(Self) -> Arc<dyn Names>,
    ) -> Result<Named, SqlError> {
        self.note_past_input();
        if !has_row_security(relation) {
            return Ok(rows);
        }

        let context = &self.policy_context;
        let user = &self.privileges.identity;
        let name = &relation.name;
        let policies = policies_for(user, context.owner.as_ref(), &self.definitions, relation);
        // The second argument allows reading the past only if the user's own policies apply, and not those of the owner
        // of a view.
        self.note_all_rows(name, context.owner.is_none());
        let Some(policies) = policies else { return Ok(rows) };

        self.note(|uses| uses.restricted.push(name.clone()));
        if context.is_inspected {
            return Ok(rows);
        }
        if self.settings.get("row_security")? == "off" {
            let message = format!("query would be affected by row-level security policy for table \"{name}\"");
            return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message).with_hint("SET row_security = on"));
        }

        let entered = (name.clone(), context.owner.as_ref().unwrap_or(user).current_user().to_owned(), access.command);
        if context.enclosing.contains(&entered) {
            let message = format!("infinite recursion detected in policy for relation \"{name}\"");
            return Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message)
                .with_hint("let the subquery read a view whose owner gets all rows"));
        }
        // Within a view, the reader needs no rights for what the conditions read. Instead, the policies are listed as
        // inputs, so that the query is refused if the owner of their relation has lost such a right.
        if self.is_inside_view {
            self.note(|uses| policies.iter().for_each(|policy| uses.add_definition(&policy.name)));
        }

        let mut inside = self.qualified();
        inside.policy_context.enclosing.push(entered);

        let alias = self.definitions.split_name(name).1.to_owned();
        let condition = access.condition(&self.definitions, &policies)?;
        Ok(Named::Filtered(Box::new(RowFilter { rows, alias, condition, names: resolver(inside) })))
    }

    /// The relation in the internal schema of a write that has the rows of the written table that pass its policies.
    pub(crate) fn written_with_policies(&self, name: &str) -> Result<Option<Named>, SqlError> {
        // As in PostgreSQL, a query locks and returns only the rows that the user could also update.
        if let Some(locked) = name.strip_prefix(LOCKED_PREFIX).and_then(|name| self.definitions.get(name)) {
            let access = RowAccess { command: PolicyCommand::Update, rows: AccessedRows::Stored, is_read: true };
            return self.with_policies(self.defined(locked)?, locked, access, &|names| Arc::new(names)).map(Some);
        }

        let table = self.at.written.lock().as_ref().map(|written| written.table.definition.name.clone());
        let table = table.and_then(|table| self.definitions.get(&table));
        let Some((access, table)) = RowAccess::of_relation(name).zip(table) else { return Ok(None) };

        let written = |name| crate::context::written_rows::written_relation(&self.at, name).map(Named::Table);
        let rows = match access.rows {
            AccessedRows::Stored => Some(self.defined(table)?),
            AccessedRows::Existing => written("existing"),
            AccessedRows::Proposed => written("proposed"),
        };
        self.note(|uses| uses.add_definition(&table.name));
        rows.map(|rows| self.with_policies(rows, table, access, &|names| Arc::new(names))).transpose()
    }

    /// The resolver for the query of `view`.
    pub(crate) fn inside(&self, view: &CatalogItem) -> Self {
        let outer = &self.policy_context;
        // A permanent view is refused once its owner loses the right on an input. That check does not cover temporary
        // views, so they are treated like views with `security_invoker`.
        if view.view().is_ok_and(|view| view.has_invoker_rights) || daybook_text::is_temporary(&view.name) {
            let mut inside = self.with_view_rights(outer.is_unchecked);
            inside.policy_context.owner.clone_from(&outer.invoker);
            return inside;
        }

        let mut inside = self.with_view_rights(true);
        let context = &mut inside.policy_context;
        context.owner = owner_of(view, &self.privileges.identity);
        if view.kind == DefinitionKind::MaterializedView {
            context.invoker.clone_from(&context.owner);
            context.is_unchecked = true;
        }
        inside
    }

    /// In a policy, a subscription or a shared plan, the value of a call that depends only on the session.
    pub(crate) fn session_constant(&self, call: &Function) -> Result<Option<Expr>, SqlError> {
        let is_in_policy = self.policy_context.is_in_policy();
        if !is_in_policy && self.bound_parameters.is_none() && self.session_parameters.is_none() {
            return Ok(None);
        }
        let parts = call.name.0.iter().filter_map(ObjectNamePart::as_ident);
        let parts = Vec::from_iter(parts.map(|part| part.value.to_lowercase()));
        let name = match &parts[..] {
            [name] => name.as_str(),
            [schema, name] if schema == "pg_catalog" => name.as_str(),
            _ => return Ok(None),
        };
        if CLOCK_FUNCTIONS.contains(&name) || (name.ends_with("timestamp") && name != "to_timestamp") {
            self.note_past_input();
        }

        let setting = |name: &String, may_be_missing| SessionValue::Setting { name: name.clone(), may_be_missing };
        let value = match (name, constant_arguments(call).as_deref()) {
            ("current_user" | "current_role" | "user", Some([])) if is_in_policy => SessionValue::AuthorizedUser,
            ("session_user", Some([])) if is_in_policy => SessionValue::SignedInUser,
            ("current_user" | "current_role" | "user", Some([])) => SessionValue::CurrentUser,
            ("session_user", Some([])) => SessionValue::SessionUser,
            ("current_setting", Some([Value::SingleQuotedString(name)])) => setting(name, false),
            ("current_setting", Some([Value::SingleQuotedString(name), Value::Boolean(flag)])) => setting(name, *flag),
            _ => return Ok(None),
        };

        let value = match &self.session_parameters {
            // If the call remains, the plan depends on the session, and is not shared.
            Some(parameters) => parameters.name_of(value).map(Value::Placeholder),
            None => {
                self.note(|uses| uses.settings |= matches!(value, SessionValue::Setting { .. }));
                let text = value.of(&self.privileges.identity, &self.settings)?;
                Some(text.map_or(Value::Null, |text| Value::SingleQuotedString(text.to_owned())))
            }
        };
        Ok(value.map(|value| build::cast(Expr::value(value), DataType::Text)))
    }

    /// If a policy is being planned, records that it reads a relation or the clock. With AS OF, such a policy would
    /// allow what it allowed then, so the user may not read the past.
    pub(crate) fn note_past_input(&self) {
        if let Some((relation, ..)) = self.policy_context.enclosing.first() {
            self.note_all_rows(relation, false);
            self.note(|uses| uses.has_policy_inputs = true);
        }
    }

    /// Records that the query depends on a relation with row security. Its errors, and its past rows unless
    /// `allows_history`, are then shown only to a user who gets all rows of that relation.
    fn note_all_rows(&self, name: &str, allows_history: bool) {
        let input = Readable::AllRows { name: name.to_owned(), allows_history };
        self.note(|uses| {
            if !uses.view_inputs.contains(&input) {
                uses.view_inputs.push(input);
            }
        });
    }
}

/// `None` unless all arguments are constants.
fn constant_arguments(call: &Function) -> Option<Vec<Value>> {
    let arguments: &[FunctionArg] = match &call.args {
        FunctionArguments::None => &[],
        FunctionArguments::List(list) => &list.args,
        FunctionArguments::Subquery(_) => return None,
    };
    let constant = |argument: &FunctionArg| {
        let FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) = argument else { return None };
        // `pg_dump` writes a cast to text.
        let value = if let Expr::Cast { expr, data_type: DataType::Text, .. } = value { &**expr } else { value };
        if let Expr::Value(value) = value { Some(value.value.clone()) } else { None }
    };
    arguments.iter().map(constant).collect()
}
