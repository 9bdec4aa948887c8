//! Plans a declared index as one of the two kinds. An ordered index has its entries in the store of its relation. A search
//! index is in the chunks of the column cache, where each of its parts is an index of its own.

use std::sync::Arc;

use datafusion::arrow::datatypes::{Field, SchemaRef};
use datafusion::common::DFSchema;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::physical_expr::create_physical_expr;
use daybook_function::{TermKind, Type};
use daybook_query::{SqlError, context_of_rows, parse_expression, to_sql_error};
use daybook_search::Metric;
use daybook_sql_catalog::{IndexDefinition, IndexPart};
use daybook_table::column_cache::{IndexedAs, SearchIndex};
use daybook_text::sqlstate;
use daybook_value::{Comparison, is_vector};

use super::IndexKey;
use super::key::{planned_value, present_parts, with_positions};

const HINT: &str = "gin accepts a tsvector, jsonb, an array of texts or integers, and a text with gin_trgm_ops; hnsw accepts a \
    column of the type vector with vector_cosine_ops, vector_l2_ops, vector_ip_ops or vector_l1_ops";

pub enum PlannedIndex {
    Ordered(IndexKey),
    Search(Vec<Arc<SearchIndex>>),
}

impl PlannedIndex {
    /// Fails if a part is not valid for a relation with this schema.
    pub fn new(schema: &SchemaRef, parts: &[IndexPart]) -> Result<Self, SqlError> {
        let Some(first @ IndexPart::Searched { .. }) = parts.first() else {
            return IndexKey::new(schema, parts).map(Self::Ordered);
        };

        let mut indexes = Vec::new();
        for part in parts {
            indexes.extend(search_index(schema, part).map_err(|error| SqlError { position: None, ..error })?);
        }
        if indexes.is_empty() { Err(not_searchable(first)) } else { Ok(Self::Search(indexes)) }
    }

    pub fn has_graph(&self) -> bool {
        matches!(self, Self::Search(parts) if parts.iter().any(|part| matches!(part.kind, IndexedAs::Graph(_))))
    }

    /// Like [`Self::new`], for an index that was defined before a migration.
    pub fn of_index(schema: &SchemaRef, index: &IndexDefinition) -> Result<Self, SqlError> {
        Self::new(schema, present_parts(index)?)
    }
}

/// `None` for a plain column beside a searched one, as in `gin (tenant, words)`. A scan tests such a column anyway.
fn search_index(schema: &SchemaRef, part: &IndexPart) -> Result<Option<Arc<SearchIndex>>, SqlError> {
    let IndexPart::Searched { method, class, searched } = part else { return Ok(None) };
    let context = context_of_rows(schema);
    let all = DFSchema::try_from(Arc::clone(schema)).map_err(to_sql_error)?;
    let (plan, value) = planned_value(&context, parse_expression(&searched.sql())?, &all)?;

    let field = plan.schema().field(0);
    let is_graph = matches!(method.as_str(), "hnsw" | "ivfflat");
    let kind = match (is_graph, class.as_deref()) {
        (true, class) => {
            metric_of(class).filter(|_| is_vector(field) && value.try_as_col().is_some()).map(IndexedAs::Graph)
        }
        (false, None) if TermKind::of_field(field).is_none() && searched.column().is_some() => return Ok(None),
        (false, class) => term_kind(class, field).map(IndexedAs::Terms),
    };
    let kind = kind.filter(|_| value.any_column_refs()).ok_or_else(|| not_searchable(part))?;

    let mut columns =
        Vec::from_iter(value.column_refs().into_iter().filter_map(|column| schema.index_of(&column.name).ok()));
    columns.sort_unstable();
    let plan = with_positions(value.clone(), schema)?.to_string();
    let compile = || {
        let own = DFSchema::try_from(schema.project(&columns)?)?;
        let planning = PhysicalPlanningContext::default();
        let compiled = create_physical_expr(&value, &own, context.state().execution_props(), &planning)?;
        SearchIndex::new(kind, (value, &plan), (schema, columns), compiled)
    };
    compile().map(|index| Some(Arc::new(index))).map_err(to_sql_error)
}

fn metric_of(class: Option<&str>) -> Option<Metric> {
    Some(match class? {
        "vector_cosine_ops" => Metric::Cosine,
        "vector_ip_ops" => Metric::NegativeProduct,
        "vector_l1_ops" => Metric::L1,
        "vector_l2_ops" => Metric::L2,
        _ => return None,
    })
}

fn term_kind(class: Option<&str>, field: &Field) -> Option<TermKind> {
    let is_text = Type::of_field(field) == Type::Text && Comparison::of_field(field).is_none_or(|own| own.is_text());
    match (class, TermKind::of_field(field)) {
        (Some("gin_trgm_ops" | "gist_trgm_ops"), _) => is_text.then_some(TermKind::Trigrams),
        (None, kind)
        | (Some("tsvector_ops"), kind @ Some(TermKind::Lexemes))
        | (Some("jsonb_ops" | "jsonb_path_ops"), kind @ Some(TermKind::Json))
        | (Some("array_ops"), kind @ Some(TermKind::Elements)) => kind,
        _ => None,
    }
}

fn not_searchable(part: &IndexPart) -> SqlError {
    SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("{part} has no operator class for this kind of index"))
        .with_hint(HINT)
}
