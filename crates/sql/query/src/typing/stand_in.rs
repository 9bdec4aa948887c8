//! Shows DataFusion's planner a table with substitute types, until the typing pass restores the real ones.
//!
//! Our `numeric` is encoded as bytes, but the planner accepts arithmetic only on Arrow's number types. So it sees such
//! a column as a decimal. It also refuses `VALUES` whose rows differ in the metadata of their fields, so it sees
//! `varchar` as `text`.
//!
//! The *typing pass* (`typing.rs`) rebuilds DataFusion's plan with PostgreSQL's rules for types. It runs after that
//! planner, and calls [`original`] for each scan.

use std::any::Any;
use std::sync::Arc;

use datafusion::arrow::datatypes::{FieldRef, Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::TableSource;
use daybook_function::STAND_IN;
use daybook_value::{NUMERIC, VARCHAR_KEY};

use super::{element, with_element};

struct Disguised(Arc<dyn TableSource>);

impl TableSource for Disguised {
    fn schema(&self) -> SchemaRef {
        Arc::new(Schema::new(self.0.schema().fields().iter().map(for_planner).collect::<Vec<_>>()))
    }
}

/// A relation as the planner must see it.
pub(crate) fn source(relation: Arc<dyn TableProvider>) -> Arc<dyn TableSource> {
    let source = provider_as_source(relation);
    let is_changed = |field: &FieldRef| *element(field.data_type()) == NUMERIC || is_varchar(field);
    let has_changes = source.schema().fields().iter().any(is_changed);
    if has_changes && source.get_logical_plan().is_none() { Arc::new(Disguised(source)) } else { source }
}

pub(crate) fn for_planner(field: &FieldRef) -> FieldRef {
    if is_varchar(field) {
        let mut metadata = field.metadata().clone();
        metadata.remove(VARCHAR_KEY);
        return Arc::new(field.as_ref().clone().with_metadata(metadata));
    }
    if *element(field.data_type()) != NUMERIC {
        return Arc::clone(field);
    }
    Arc::new(field.as_ref().clone().with_data_type(with_element(field.data_type(), &STAND_IN)))
}

/// The relation with its real types, if [`source`] has changed them.
pub(crate) fn original(source: &dyn TableSource) -> Option<Arc<dyn TableSource>> {
    (source as &dyn Any).downcast_ref::<Disguised>().map(|source| Arc::clone(&source.0))
}

fn is_varchar(field: &FieldRef) -> bool {
    field.metadata().contains_key(VARCHAR_KEY)
}
