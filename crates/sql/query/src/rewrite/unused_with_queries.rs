//! Finds errors in `WITH` queries that nothing reads.
//!
//! PostgreSQL refuses a query if such a part has a wrong type or an ungrouped column. DataFusion leaves it out of the
//! plan, so our later checks would not see it. This file builds a variant of the query that reads all of them. That
//! variant is planned only for its errors.

use std::collections::HashSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Query, VisitMut};

use super::result_names::{folded, last};
use crate::parse::print::printed;
use crate::walk::ast::{EachRelation, Pass, walk};
use crate::{SqlError, parse};

/// Changes `query` so that its plan contains the unread WITH queries, or returns `None` if there are none. It reads them in
/// `LIMIT`, which any query can have. The result has another meaning and must not be run.
pub(crate) fn with_unread_queries(mut query: Query) -> Option<Query> {
    let mut pass = ReadAll::default();
    (walk(&mut query, &mut pass).is_continue() && pass.has_unread).then_some(query)
}

#[derive(Default)]
struct ReadAll {
    /// The names of the WITH queries visited so far, inner ones first. If an outer WITH query has such a name, a
    /// reference could mean the inner one, so the outer one counts as unread.
    defined: HashSet<String>,
    has_unread: bool,
}

impl Pass for ReadAll {
    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        let Some(mut with) = query.with.take() else { return ControlFlow::Continue(()) };
        let mut read = HashSet::new();
        let mut unread = Vec::new();
        add_relations(query, &mut read);
        for named in with.cte_tables.iter_mut().rev() {
            let name = folded(&named.alias.name);
            if !read.contains(&name) || self.defined.contains(&name) {
                unread.push(printed(&named.alias.name));
            }
            self.defined.insert(name);
            add_relations(&mut named.query, &mut read);
        }
        query.with = Some(with);
        if !unread.is_empty() {
            self.has_unread = true;
            match parse::parse_query(&format!("SELECT 1 LIMIT (SELECT 1 FROM {})", unread.join(", "))) {
                Ok(reader) => {
                    query.limit_clause = reader.limit_clause;
                    query.fetch = None;
                }
                Err(error) => return ControlFlow::Break(error),
            }
        }
        ControlFlow::Continue(())
    }
}

fn add_relations(node: &mut impl VisitMut, names: &mut HashSet<String>) {
    let _ = walk(node, &mut EachRelation(&mut |name| names.extend(last(name).filter(|_| name.0.len() == 1))));
}
