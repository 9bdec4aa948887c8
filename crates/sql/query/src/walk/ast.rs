//! Traversal of syntax trees.
//!
//! sqlparser's traversal is generic over the visitor, so each visitor type compiles another copy of it for every node type of the
//! grammar. To keep one copy, all passes run through `Adapter`. This includes passes that only read the tree.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, Ident, ObjectName, Query, Select, TableFactor, Value, ValueWithSpan, VisitMut, VisitorMut,
};

use crate::SqlError;

/// Calls `visit` for every expression of `query` and its subqueries, parents before children. `visit` may replace the expression.
#[inline(never)]
pub fn visit_expressions(query: &mut Query, visit: &mut dyn FnMut(&mut Expr)) {
    let _ = walk(query, &mut EachExpr(visit));
}

type Visit<'a> = &'a mut dyn FnMut(&mut Expr) -> Result<(), SqlError>;

/// Calls `visit` for every expression of `node` outside its subqueries, children before parents. Stops at the first error.
pub(crate) fn visit_own_expressions(node: &mut impl VisitMut, visit: Visit<'_>) -> Result<(), SqlError> {
    walk(node, &mut OwnExpr { visit, depth: 0 }).break_value().map_or(Ok(()), Err)
}

/// Runs `pass` over `node` and its descendants. Stops at the first error.
pub(crate) fn walk(node: &mut impl VisitMut, pass: &mut dyn Pass) -> ControlFlow<SqlError> {
    node.visit(&mut Adapter(pass)).map_break(|error| *error)
}

/// A pass over a syntax tree. The methods have the same meaning as those of [`VisitorMut`].
pub(crate) trait Pass {
    fn pre_visit_query(&mut self, _query: &mut Query) -> ControlFlow<SqlError> {
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _query: &mut Query) -> ControlFlow<SqlError> {
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, _select: &mut Select) -> ControlFlow<SqlError> {
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, _factor: &mut TableFactor) -> ControlFlow<SqlError> {
        ControlFlow::Continue(())
    }

    fn pre_visit_relation(&mut self, _name: &mut ObjectName) -> ControlFlow<SqlError> {
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, _expr: &mut Expr) -> ControlFlow<SqlError> {
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, _expr: &mut Expr) -> ControlFlow<SqlError> {
        ControlFlow::Continue(())
    }

    fn visit_identifier(&mut self, _name: &mut Ident) {}

    fn visit_value(&mut self, _value: &mut Value) {}
}

/// Calls a function for every expression, parents before children.
pub(crate) struct EachExpr<'a>(pub &'a mut dyn FnMut(&mut Expr));

impl Pass for EachExpr<'_> {
    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        (self.0)(expr);
        ControlFlow::Continue(())
    }
}

/// Calls a function for every reference to a relation.
pub(crate) struct EachRelation<'a>(pub &'a mut dyn FnMut(&ObjectName));

impl Pass for EachRelation<'_> {
    fn pre_visit_relation(&mut self, name: &mut ObjectName) -> ControlFlow<SqlError> {
        (self.0)(name);
        ControlFlow::Continue(())
    }
}

struct OwnExpr<'a> {
    visit: Visit<'a>,
    depth: usize,
}

impl Pass for OwnExpr<'_> {
    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<SqlError> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<SqlError> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        if self.depth == 0
            && let Err(error) = (self.visit)(expr)
        {
            return ControlFlow::Break(error);
        }
        ControlFlow::Continue(())
    }
}

struct Adapter<'a>(&'a mut dyn Pass);

impl VisitorMut for Adapter<'_> {
    /// Boxed, because the traversal contains code to return this value after every field of every node.
    type Break = Box<SqlError>;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Self::Break> {
        self.0.pre_visit_query(query).map_break(Box::new)
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<Self::Break> {
        self.0.post_visit_query(query).map_break(Box::new)
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Self::Break> {
        self.0.pre_visit_select(select).map_break(Box::new)
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<Self::Break> {
        self.0.pre_visit_table_factor(factor).map_break(Box::new)
    }

    fn pre_visit_relation(&mut self, name: &mut ObjectName) -> ControlFlow<Self::Break> {
        self.0.pre_visit_relation(name).map_break(Box::new)
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Self::Break> {
        self.0.pre_visit_expr(expr).map_break(Box::new)
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Self::Break> {
        self.0.post_visit_expr(expr).map_break(Box::new)
    }

    fn pre_visit_ident(&mut self, name: &mut Ident) -> ControlFlow<Self::Break> {
        self.0.visit_identifier(name);
        ControlFlow::Continue(())
    }

    fn pre_visit_value(&mut self, value: &mut ValueWithSpan) -> ControlFlow<Self::Break> {
        self.0.visit_value(&mut value.value);
        ControlFlow::Continue(())
    }
}
