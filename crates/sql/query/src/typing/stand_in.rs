//! DataFusion's planner accepts arithmetic only on Arrow's number types, so it sees `numeric` as a decimal.

use std::any::Any;
use std::sync::Arc;

use datafusion::arrow::datatypes::{FieldRef, Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::TableSource;
use daybook_function::STAND_IN;
use daybook_value::NUMERIC;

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
    let has_numerics = source.schema().fields().iter().any(|field| *element(field.data_type()) == NUMERIC);
    if has_numerics && source.get_logical_plan().is_none() { Arc::new(Disguised(source)) } else { source }
}

pub(crate) fn for_planner(field: &FieldRef) -> FieldRef {
    if *element(field.data_type()) != NUMERIC {
        return Arc::clone(field);
    }
    Arc::new(field.as_ref().clone().with_data_type(with_element(field.data_type(), &STAND_IN)))
}

/// The relation with its real types, if [`source`] has changed them.
pub(crate) fn original(source: &dyn TableSource) -> Option<Arc<dyn TableSource>> {
    (source as &dyn Any).downcast_ref::<Disguised>().map(|source| Arc::clone(&source.0))
}
