//! A plan that serves all queries of one *shape*, usually in all sessions. The shape is the text without its constants. Only
//! *short* plans are shared, which read a few rows, because planning takes most of their time.
//!
//! `SELECT * FROM orders WHERE id = 7` becomes `… WHERE id = $1`. If a policy of the table is `tenant = current_user`, that
//! becomes `tenant = $2`. The parameters are those of the client or else the constants of the text, and then the values of
//! the session.
//!
//! A query is first planned as it is written. So the planner has accepted a query of this shape, and has given its columns.
//!
//! Invariant: a plan with [`Reuse::Everywhere`] has nothing of the session that made it. It has only short operators, and
//! passes [`Planned::check`] with the rights of each user who runs it. Any other plan stays in its session.
//!
//! `Planned` (`plan.rs`) is an optimized plan with its inputs (`uses`) and the catalog with which it was made. While
//! a query is planned with `session_parameters`, each call such as `current_user` becomes a parameter and is listed there.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, FieldRef, Schema};
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::{self, Expr, Query, Value};
use daybook_auth::Identity;
use daybook_query::{ConstantPlace, QueryContext, build, compared_types, replace_constants};
use daybook_sql_catalog::SqlCatalog;
use daybook_statement::{QueryStatement, Shape};

use super::checked::{Operators, UncheckedPlan};
use super::names::SessionNames;
use super::reuse::Reuse;
use super::session_values::{SessionParameters, SessionValue};
use super::{Planned, plan};
use crate::authorize::privileges::Privileges;
use crate::context::settings::Settings;
use crate::scan::short_plan::Refusal;

/// What a session asks the shared plans for.
#[derive(Clone, Copy)]
pub(crate) struct PlanRequest<'a> {
    pub text: &'a str,
    pub shape: &'a Shape,
    /// The parameter types that the client has specified.
    pub given: &'a [Option<DataType>],
    pub user: &'a Identity,
    pub privileges: &'a Privileges,
    pub settings: &'a Settings,
    pub definitions: &'a Arc<SqlCatalog>,
    pub is_read_only: bool,
}

#[derive(Debug)]
pub(crate) struct SharedPlan {
    /// It has no operators if the query is short only with its constants. That saves later attempts to share it.
    pub planned: Planned,
    given: Vec<Option<DataType>>,
    /// The values of `TimeZone`, `search_path` and `row_security`, which decide what the query means.
    settings: [String; 3],
    /// The schema that `$user` means in the search path.
    user_schema: Option<String>,
    /// The constants that remain in the plan, by their indexes in the shape.
    fixed: Vec<(usize, Box<str>)>,
    /// The indexes of those that are parameters.
    replaced: Vec<usize>,
    client_parameter_count: usize,
    session_values: Vec<SessionValue>,
}

/// A query with parameters in the place of constants.
struct OpenQuery {
    query: Query,
    /// For each parameter, the index of its constant in the shape, and its type if that is known.
    replaced: Vec<(usize, Option<DataType>)>,
}

/// The types as which texts are read, by their indexes in the shape. `None` leaves a text as it is.
type TextTypes = BTreeMap<usize, Option<ast::DataType>>;

impl SharedPlan {
    /// `written` is the short plan of `query` with its constants. `new_names` makes a resolver of the session.
    pub fn new(
        request: PlanRequest<'_>,
        query: &QueryStatement,
        written: &Planned,
        context: &QueryContext,
        new_names: &dyn Fn() -> SessionNames,
    ) -> Self {
        let client_parameter_count = written.parameters.len();
        // A client that sends parameters does not change the constants.
        let open = (client_parameter_count == 0).then(|| OpenQuery::of(request, query, context, new_names)).flatten();
        let open = open.unwrap_or_else(|| OpenQuery { query: Query::clone(&query.query), replaced: Vec::new() });

        let mut given = request.given.to_vec();
        given.resize(client_parameter_count, None);
        given.extend(open.replaced.iter().map(|(_, kind)| kind.clone()));
        let parameters = Arc::new(SessionParameters { first: given.len(), values: Default::default() });

        let mut names = new_names();
        names.session_parameters = Some(Arc::clone(&parameters));
        names.is_cached = true;
        let is_usable = |planned: &Planned| {
            !matches!(planned.reuse, Reuse::Never)
                && Arc::ptr_eq(&planned.definitions, &written.definitions)
                && has_same_columns(&planned.schema, &written.schema)
        };
        let planned = match plan(context, &Arc::new(names), &QueryStatement::of(open.query), &given) {
            Ok(planned) if is_usable(&planned) => Planned { operators: planned.operators.only_short(), ..planned },
            _ => {
                let operators = UncheckedPlan::new(Operators::Shared(Err(Refusal::Expression)), false);
                Planned { operators, reuse: Reuse::Everywhere, ..written.clone() }
            }
        };

        let replaced = Vec::from_iter(open.replaced.iter().map(|(at, _)| *at));
        let fixed = request.shape.constants.iter().enumerate().filter(|(at, _)| !replaced.contains(at));
        let session_values = std::mem::take(&mut *parameters.values.lock());
        Self {
            planned,
            given: request.given.to_vec(),
            settings: request.settings.of_planning().map(str::to_owned),
            user_schema: request.user_schema().map(str::to_owned),
            fixed: fixed.map(|(at, constant)| (at, constant.written(request.text).into())).collect(),
            replaced,
            client_parameter_count,
            session_values,
        }
    }

    /// Whether the session would make the same plan for its query, which must have the same shape.
    pub fn serves(&self, request: PlanRequest<'_>) -> bool {
        let PlanRequest { text, shape, user, definitions, .. } = request;
        self.given == request.given
            && self.fixed.iter().all(|(at, written)| shape.constants[*at].written(text) == &**written)
            && self.settings == request.settings.of_planning()
            && self.user_schema.as_deref() == request.user_schema()
            && self.is_current(request)
            && self.planned.policies.are_current(user, definitions)
            && request.privileges.first_denied(&self.planned.uses.open_inputs).is_none()
    }

    /// Whether it was made with the present definitions. That is not enough, because a view or a table can start again or
    /// move without a change of these.
    pub fn is_current(&self, request: PlanRequest<'_>) -> bool {
        Arc::ptr_eq(&self.planned.definitions, request.definitions)
            && self.planned.uses.stored().all(|input| input.is_settled() && !input.is_stopping())
            && self.planned.reuse.allows(&request.privileges.shared, request.definitions, request.is_read_only)
    }

    /// The parameters for which the client sends values.
    pub fn client_parameters(&self) -> &[FieldRef] {
        &self.planned.parameters[..self.client_parameter_count]
    }

    /// The values of all parameters. `None` if those of the client have other types, or if a setting is missing.
    pub fn values(&self, request: PlanRequest<'_>, of_client: &[ScalarValue]) -> Option<Vec<ScalarValue>> {
        let fields = self.client_parameters();
        let fits = |(value, field): (&ScalarValue, &FieldRef)| {
            *value == ScalarValue::Null || value.data_type() == *field.data_type()
        };
        if of_client.len() != fields.len() || !of_client.iter().zip(fields).all(fits) {
            return None;
        }

        let mut values = Vec::with_capacity(self.planned.parameters.len());
        values.extend_from_slice(of_client);
        for at in &self.replaced {
            values.push(request.shape.constants[*at].value(request.text)?);
        }
        for value in &self.session_values {
            values.push(value.of(request.user, request.settings).ok()?.into());
        }
        Some(values)
    }
}

impl PlanRequest<'_> {
    fn user_schema(&self) -> Option<&str> {
        Some(self.settings.current_user()).filter(|user| self.definitions.has_schema(user))
    }
}

impl OpenQuery {
    /// A text such as `'2027-01-01'` has the type of the column that it is compared with. To find that type, the query is
    /// first planned with a parameter of unknown type there.
    fn of(
        request: PlanRequest<'_>,
        query: &QueryStatement,
        context: &QueryContext,
        new_names: &dyn Fn() -> SessionNames,
    ) -> Option<Self> {
        let trial = Self::with_types(request, query, None)?;
        if trial.replaced.iter().all(|(_, kind)| kind.is_some()) {
            return Some(trial);
        }

        let given = Vec::from_iter(trial.replaced.iter().map(|(_, kind)| kind.clone()));
        let context = context.with_names(Arc::new(new_names()));
        let planned = context.plan_query(trial.query, &super::fields_of(&given));
        let types = planned.map(|plan| compared_types(&plan)).unwrap_or_default().into_iter();
        let types = types.filter_map(|(parameter, kind)| Some((trial.replaced.get(parameter)?.0, kind)));
        Self::with_types(request, query, Some(&types.collect()))
    }

    /// Without `types`, each compared text becomes a parameter of unknown type.
    fn with_types(request: PlanRequest<'_>, query: &QueryStatement, types: Option<&TextTypes>) -> Option<Self> {
        let mut replaced = Vec::new();
        let mut replace = |byte: usize, parsed: &Value, place: ConstantPlace| {
            let (at, value) = request.shape.find(request.text, byte, parsed)?;
            let (kind, cast) = match (place, types) {
                (ConstantPlace::ComparedText, None) => (None, None),
                (ConstantPlace::ComparedText, Some(types)) => (Some(value.data_type()), types.get(&at)?.clone()),
                (ConstantPlace::Typed, _) => (Some(value.data_type()), None),
            };

            replaced.push((at, kind));
            let parameter = Expr::value(Value::Placeholder(format!("${}", replaced.len())));
            Some(cast.into_iter().fold(parameter, build::cast))
        };

        let query = replace_constants(Query::clone(&query.query), request.text, &mut replace)?;
        Some(Self { query, replaced })
    }
}

/// A parameter can be NULL, so only the nullability may differ.
fn has_same_columns(first: &Schema, second: &Schema) -> bool {
    let is_same = |(first, second): (&FieldRef, &FieldRef)| {
        first.name() == second.name()
            && first.data_type() == second.data_type()
            && first.metadata() == second.metadata()
    };
    first.fields().len() == second.fields().len() && first.fields().iter().zip(second.fields()).all(is_same)
}
