//! Finds the relations, functions and topics that a stored query or a function names itself, without the inputs of the
//! views that it names. The owner of a definition needs rights for exactly these. A query reads a topic with the table
//! function `records('topic')` or `events('topic')`.
//!
//! The query is not planned, because planning can fail for a materialized view that still runs: a later change of an
//! input can have made its text ambiguous. The names can include too much, such as built-in functions, but never too
//! little.
//!
//! A *definition* is an object of the catalog, such as a view, a function or a policy. Its *stored name* is `orders` in
//! the schema `public`, and otherwise `sales.orders`. That of a function ends with `()`. An *event topic* is a topic
//! that holds event streams.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};

use datafusion::catalog::TableProvider;
use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, ObjectName, ObjectNamePart, Query, TableFactor, TableWithJoins, Value,
};
use daybook_text::stored_name;

use crate::parse::create_function::Body;
use crate::rewrite::folded;
use crate::scope::visit_names;
use crate::walk::ast::{Pass, walk};
use crate::{CreateFunction, CreatePolicy, Named, Names, QueryContext, SqlError, StoredQuery, build};

/// Returns the function with this stored name.
pub type FindFunction = Arc<dyn Fn(&str) -> Option<Arc<CreateFunction>> + Send + Sync>;

/// What a query or a function names.
#[derive(Debug, Default)]
pub struct DirectInputs {
    /// The stored names of relations and functions.
    pub definitions: BTreeSet<String>,
    /// The arguments of `events` and `records`. `None` stands for all event topics.
    pub topics: BTreeSet<Option<String>>,
}

impl DirectInputs {
    /// Collects what `select` names. `functions` is needed because a user's function can compute the name of a topic,
    /// as in `records(topic_name())`.
    pub fn of_query(select: &StoredQuery, functions: &FindFunction) -> Result<Self, SqlError> {
        Ok(Self::of_tree(select.tree()?, functions))
    }

    /// What the conditions name.
    pub fn of_policy(policy: &CreatePolicy, functions: &FindFunction) -> Self {
        let list = policy.clauses.conditions().map(|condition| build::item(condition.tree(), "value")).collect();
        Self::of_tree(build::select(list, Vec::new(), None), functions)
    }

    fn of_tree(mut query: Query, functions: &FindFunction) -> Self {
        let mut calls = Calls { found: Self::default(), functions };
        let _ = walk(&mut query, &mut calls);

        let mut found = calls.found;
        let mut add_relation = |schema: Option<&str>, name: &str| -> Option<(String, String)> {
            found.definitions.insert(stored_name(schema, name));
            None
        };
        visit_names(&mut query, &mut add_relation, &mut |_, _| None);
        found
    }

    pub fn of_function(function: &CreateFunction, functions: &FindFunction) -> Result<Self, SqlError> {
        match &function.body {
            Body::Scalar { select, .. } => Self::of_query(select, functions),
            Body::Script(_) => Ok(Self::default()),
            Body::Aggregate { step, .. } => {
                Ok(Self { definitions: [CreateFunction::definition_name(step)].into(), ..Self::default() })
            }
        }
    }
}

struct Calls<'a> {
    found: DirectInputs,
    functions: &'a FindFunction,
}

impl Pass for Calls<'_> {
    /// In `WITH RECURSIVE`, the planner can find a table where a name of the clause is visible. So these names count.
    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        if let Some(with) = &mut query.with {
            with.recursive = false;
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        let (name, arguments) = match &*factor {
            TableFactor::Table { name, args: Some(arguments), .. } => (name, &arguments.args),
            TableFactor::Function { name, args, .. } => (name, args),
            _ => return ControlFlow::Continue(()),
        };
        self.add_function(name);

        let mut parts = name.0.iter().filter_map(ObjectNamePart::as_ident);
        if parts.any(|part| ["events", "records"].iter().any(|known| part.value.eq_ignore_ascii_case(known))) {
            let topic = match &arguments[..] {
                [] => Some(None),
                [only] if name.0.len() == 1 && literal(only).is_some() => Some(literal(only)),
                _ => self.planned_topic(factor),
            };
            self.found.topics.extend(topic);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        if let Expr::Function(call) = expr {
            self.add_function(&call.name);
        }
        ControlFlow::Continue(())
    }
}

impl Calls<'_> {
    fn add_function(&mut self, name: &ObjectName) {
        let mut parts = name.0.iter().rev().filter_map(ObjectNamePart::as_ident).map(folded);
        if let (Some(name), schema) = (parts.next(), parts.next()) {
            self.found.definitions.insert(CreateFunction::definition_name(&stored_name(schema.as_deref(), &name)));
        }
    }

    /// The topic that the planner asks for, if the argument is an expression. `None` if the call reads no topic.
    fn planned_topic(&self, call: &TableFactor) -> Option<Option<String>> {
        let names = Arc::new(AskedTopic { topic: OnceLock::new(), functions: Arc::clone(self.functions) });
        let from = TableWithJoins { relation: call.clone(), joins: Vec::new() };
        let query = build::select(vec![build::item(Expr::value(Value::Null), "value")], vec![from], None);

        let _ = QueryContext::new(Arc::clone(&names) as _).plan_query(query, &[]);
        names.topic.get().cloned()
    }
}

fn literal(argument: &FunctionArg) -> Option<String> {
    let FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(value))) = argument else { return None };
    if let Value::SingleQuotedString(text) = &value.value { Some(text.clone()) } else { None }
}

/// Records the first topic that is asked for, and resolves only functions.
struct AskedTopic {
    topic: OnceLock<Option<String>>,
    functions: FindFunction,
}

impl Names for AskedTopic {
    fn relation(&self, _: Option<&str>, _: &str) -> Result<Option<Named>, SqlError> {
        Ok(None)
    }

    fn events(&self, topic: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError> {
        self.topic.get_or_init(|| topic.map(str::to_owned));
        Err(SqlError::unknown_relation("events"))
    }

    fn records(&self, topic: &str) -> Result<Arc<dyn TableProvider>, SqlError> {
        self.events(Some(topic))
    }

    fn function(&self, schema: Option<&str>, name: &str) -> Result<Option<Arc<CreateFunction>>, SqlError> {
        Ok((self.functions)(&CreateFunction::definition_name(&stored_name(schema, name))))
    }

    fn known(&self) -> Vec<String> {
        Vec::new()
    }
}

impl std::fmt::Debug for AskedTopic {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("AskedTopic").field(&self.topic).finish()
    }
}
