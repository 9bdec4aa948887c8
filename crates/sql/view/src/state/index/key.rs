//! Plans the columns and expressions of an index (its *parts*), and computes their values for rows as bytes that sort
//! like the values. The same keys serve to fill an index, to match it with the conditions of a query, and to check a
//! unique index.
//!
//! A part of a key has the form in which the planner compares it, such as `sort_key(amount)` for a `numeric`. So equal
//! values have equal bytes, and a condition of a query contains exactly that expression.
//!
//! Text with a collation is compared in two forms: by its bytes for `=` and `LIKE`, and by its collation key for `<`
//! and `ORDER BY`. A part has the second form only if it is written with `COLLATE`. [`IndexKey::with_collated`] derives
//! further keys with that form, so that one declared index serves both kinds of conditions.
//!
//! Invariant: a value depends only on its row. It is the same in every session and on every member.
//! Nothing that is stored has the name of a column, so an index keeps its entries when a column is renamed.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use bytes::BytesMut;
use datafusion::arrow::array::{Array, ArrayRef, RecordBatch};
use datafusion::arrow::datatypes::{DataType, FieldRef, Schema, SchemaRef};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::row::{RowConverter, Rows, SortField};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::datasource::empty::EmptyTable;
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Operator, ident};
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr, expressions};
use datafusion::sql::sqlparser::ast;
use daybook_dataflow::evaluate_rows;
use daybook_query::{
    QueryContext, SqlError, adds_time_zone, comparable_form, context_of_rows, is_row_by_row, on_expr, over_scan,
    parse_expression, select_from_rows, to_sql_error,
};
use daybook_sql_catalog::{IndexDefinition, IndexPart};
use daybook_table::TableDefinition;
use daybook_table::write::{KeyHash, UniqueKey};
use daybook_text::sqlstate;
use daybook_value::{Cells, Locale, Zone, write_text};
use parking_lot::Mutex;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::store::row_codec::{key_type, key_values};

/// Stands for the number of a column in the signature of an index. A hash of the expression follows it.
const COMPUTED: u16 = u16::MAX;
/// The parts whose plans are kept.
const CACHED_MAX: usize = 4096;

/// By the columns of the relation, and the part as it was written.
type PlannedParts = HashMap<(SchemaRef, IndexPart), Arc<KeyPart>>;

/// Caches the plans of parts, because planning takes much longer than a write of a few rows.
static PLANNED: LazyLock<Mutex<PlannedParts>> = LazyLock::new(Mutex::default);

/// The key of a relation, or of one of its indexes.
#[derive(Debug)]
pub struct IndexKey {
    pub parts: Vec<Arc<KeyPart>>,
    /// Identifies the index in its relation. It has the positions of its columns.
    pub signature: Vec<u8>,
    /// Identifies a unique index in all versions of its table. See [`Self::of_table`].
    id: [u8; 16],
    converter: RowConverter,
}

/// One column or expression of an [`IndexKey`].
#[derive(Debug)]
pub struct KeyPart {
    pub written: IndexPart,
    /// Like `written`, but the name of each column is its position in the relation.
    pub(super) numbered: IndexPart,
    /// A hash of the expression and its plan. If another release plans it differently, it fills another index.
    plan_hash: u64,
    /// Over columns without qualifiers, after [`comparable_form`].
    pub compared: Expr,
    pub data_type: DataType,
    /// Set if `compared` is only this column.
    column: Option<usize>,
    /// The collation of its value, unless it is written with `COLLATE`.
    locale: Option<Locale>,
    values: Arc<dyn PhysicalExpr>,
    /// The value as it was written, for messages.
    shown: (Arc<dyn PhysicalExpr>, FieldRef),
}

impl IndexKey {
    /// Plans the parts of an index. Fails if a part is not valid for a relation with this schema.
    pub fn new(schema: &SchemaRef, parts: &[IndexPart]) -> Result<Self, SqlError> {
        Self::of_parts(parts.iter().map(|part| KeyPart::cached(schema, part)).collect::<Result<_, _>>()?)
    }

    /// Plans an index that was defined earlier. Fails if a migration has dropped one of its columns, or has given it a
    /// type for which the index is not valid.
    pub fn of_index(schema: &SchemaRef, index: &IndexDefinition) -> Result<Self, SqlError> {
        Self::new(schema, present_parts(index)?)
    }

    /// Plans a unique index. Concurrent transactions can know its columns under different names and positions. They must
    /// still compute the same hash for the same value, so the hash depends on the ids of the columns.
    pub fn of_table(table: &TableDefinition, index: &IndexDefinition) -> Result<Self, SqlError> {
        let parts = Vec::from_iter(index.parts.iter().map(|part| part.with_ids(table).to_string()));
        let id = xxh3_128(parts.join("\0").as_bytes()).to_be_bytes();
        Ok(Self { id, ..Self::of_index(&table.schema(), index)? })
    }

    /// A key whose values are the stored bytes of these columns. `None` without columns.
    pub(crate) fn of_columns(schema: &Schema, columns: &[usize]) -> Option<Arc<Self>> {
        let parts = columns.iter().map(|column| Arc::new(KeyPart::of_column(schema, *column))).collect();
        Self::of_parts(parts).ok().filter(|_| !columns.is_empty()).map(Arc::new)
    }

    /// This key, and for each part with a collation another key that ends with that part in the order of the collation.
    /// A range follows equal values of the earlier parts, so together they serve every range that the parts allow.
    pub(crate) fn with_collated(self, schema: &SchemaRef) -> Vec<Self> {
        let collated = |(at, part): (usize, &Arc<KeyPart>)| {
            let locale = part.locale.filter(|locale| *locale != Locale::Bytes)?;
            let expression = format!("({} COLLATE \"{}\")", part.written.sql(), locale.name());
            // An enum or JSON has a collation too, but is not sorted by it.
            let last = KeyPart::cached(schema, &IndexPart::Expression { expression }).ok();
            let last = last.filter(|last| last.compared != part.compared)?;
            Self::of_parts(self.parts[..at].iter().cloned().chain([last]).collect()).ok()
        };

        let mut all = Vec::from_iter(self.parts.iter().enumerate().filter_map(collated));
        all.insert(0, self);
        all
    }

    /// For each part, its values for `rows`. Fails if an expression fails.
    pub fn values(&self, rows: &RecordBatch) -> Result<Vec<ArrayRef>, SqlError> {
        let values = self.parts.iter().map(|part| part.values.evaluate(rows)?.into_array(rows.num_rows()));
        values.collect::<Result<_, _>>().map_err(to_sql_error)
    }

    /// The parts as they are shown, separated by commas.
    pub fn list(&self) -> String {
        Vec::from_iter(self.parts.iter().map(|part| part.written.to_string())).join(", ")
    }

    /// `(a, b)=(1, 2)`, as PostgreSQL shows a key in the detail of an error.
    pub fn describe(&self, rows: &RecordBatch, row: usize) -> String {
        let row = rows.slice(row, 1);
        let text = |part: &Arc<KeyPart>| {
            let (values, field) = &part.shown;
            let mut text = BytesMut::new();
            let cells = Cells::of(field, &values.evaluate(&row).ok()?.into_array(1).ok()?).ok()?;
            write_text(&mut text, &cells, 0, Zone::UTC).ok()?;
            Some(String::from_utf8_lossy(&text).into_owned())
        };
        format!("({})=({})", self.list(), Vec::from_iter(self.parts.iter().filter_map(text)).join(", "))
    }

    /// Whether each part is only the column with its number in `columns`.
    pub fn has_columns(&self, columns: &[usize]) -> bool {
        self.parts.iter().map(|part| part.column).eq(columns.iter().copied().map(Some))
    }

    pub(super) fn is_computed(&self) -> bool {
        self.parts.iter().any(|part| part.column.is_none())
    }

    /// Like [`Self::values`]. A producer's row cannot be refused, so a value that fails is NULL.
    pub fn stored_values(&self, rows: &RecordBatch) -> Result<Vec<ArrayRef>, SqlError> {
        let values = self.parts.iter().map(|part| evaluate_rows(&part.values, rows).map(|(values, _)| values));
        values.collect::<Result<_, _>>().map_err(to_sql_error)
    }

    /// Bytes that sort like the `values` of all parts.
    pub(super) fn encode(&self, values: &[ArrayRef]) -> Result<Rows, ArrowError> {
        self.converter.convert_columns(&Vec::from_iter(values.iter().map(key_values)))
    }

    fn of_parts(parts: Vec<Arc<KeyPart>>) -> Result<Self, SqlError> {
        let mut signature = Vec::from((parts.len() as u16).to_be_bytes());
        for part in &parts {
            signature.extend(part.column.map_or(COMPUTED, |column| column as u16).to_be_bytes());
            if part.column.is_none() {
                signature.extend(part.plan_hash.to_be_bytes());
            }
        }

        let fields = parts.iter().map(|part| SortField::new(key_type(&part.data_type))).collect();
        let converter = RowConverter::new(fields).map_err(|error| SqlError::unsupported(error.to_string()))?;
        Ok(Self { parts, id: xxh3_128(&signature).to_be_bytes(), signature, converter })
    }
}

impl UniqueKey for IndexKey {
    fn id(&self) -> &[u8] {
        &self.id
    }

    fn hashes(&self, rows: &RecordBatch) -> Result<Vec<Option<KeyHash>>, SqlError> {
        let values = self.values(rows)?;
        let encoded = self.encode(&values).map_err(|error| SqlError::internal(error.to_string()))?;
        let nulls = Vec::from_iter(values.iter().filter_map(|values| values.logical_nulls()));

        let hash = |row: usize| KeyHash::of(&[&self.id[..], encoded.row(row).data()].concat());
        Ok((0..rows.num_rows()).map(|row| nulls.iter().all(|nulls| nulls.is_valid(row)).then(|| hash(row))).collect())
    }
}

impl KeyPart {
    fn of_column(schema: &Schema, column: usize) -> Self {
        let field = &schema.fields()[column];
        let values: Arc<dyn PhysicalExpr> = Arc::new(expressions::Column::new(field.name(), column));
        Self {
            written: IndexPart::Column(field.name().clone()),
            numbered: IndexPart::Column(column.to_string()),
            plan_hash: 0,
            compared: ident(field.name()),
            data_type: field.data_type().clone(),
            column: Some(column),
            locale: None,
            shown: (Arc::clone(&values), Arc::clone(field)),
            values,
        }
    }

    fn cached(schema: &SchemaRef, part: &IndexPart) -> Result<Arc<Self>, SqlError> {
        let key = (Arc::clone(schema), part.clone());
        if let Some(known) = PLANNED.lock().get(&key) {
            return Ok(Arc::clone(known));
        }

        let planned = Arc::new(Self::plan(schema, part).map_err(|error| SqlError { position: None, ..error })?);
        let mut all = PLANNED.lock();
        if all.len() >= CACHED_MAX {
            all.clear();
        }
        all.insert(key, Arc::clone(&planned));
        Ok(planned)
    }

    fn plan(schema: &SchemaRef, part: &IndexPart) -> Result<Self, SqlError> {
        let context = context_of_rows(schema);
        let value = parse_expression(&part.sql())?;
        let columns = DFSchema::try_from(Arc::clone(schema)).map_err(to_sql_error)?;

        let (plan, shown) = planned_value(&context, value.clone(), &columns)?;

        let is_collated = has_collate_clause(&value);
        let collated = context.collated_columns(&plan)?;
        let locale = Locale::of_field(collated.field(0)).filter(|_| !is_collated);
        let test = if is_collated { ast::BinaryOperator::Lt } else { ast::BinaryOperator::Eq };
        let compared = compared_form(&context, schema, value, test)?;
        let physical = |expr: &Expr| {
            let planning = PhysicalPlanningContext::default();
            create_physical_expr(expr, &columns, context.state().execution_props(), &planning).map_err(to_sql_error)
        };
        let values = physical(&compared)?;
        let numbered = part.renamed(&|name| Some(schema.index_of(name).ok()?.to_string()));
        let plan_text = format!("{numbered} {}", with_positions(compared.clone(), schema)?);
        Ok(Self {
            written: part.clone(),
            numbered,
            plan_hash: xxh3_64(plan_text.as_bytes()),
            data_type: values.data_type(schema).map_err(to_sql_error)?,
            column: compared.try_as_col().and_then(|column| schema.index_of(&column.name).ok()),
            shown: (physical(&shown)?, shown.to_field(&columns).map_err(to_sql_error)?.1),
            compared,
            locale,
            values,
        })
    }
}

/// Fails if a migration has dropped a column of the index.
pub(super) fn present_parts(index: &IndexDefinition) -> Result<&[IndexPart], SqlError> {
    match &index.dropped_column {
        Some(name) => Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, format!("column \"{name}\" was dropped"))),
        None => Ok(&index.parts),
    }
}

/// The plan of a query for `value`, and its optimized expression. Fails if that depends on more than its row.
pub(super) fn planned_value(
    context: &QueryContext,
    value: ast::Expr,
    columns: &DFSchema,
) -> Result<(LogicalPlan, Expr), SqlError> {
    let plan = context.plan_query(select_from_rows([value]), &[]).map_err(|error| match error.sqlstate {
        sqlstate::UNDEFINED_FUNCTION => error.with_hint("an index can call only built-in functions"),
        _ => error,
    })?;
    if !context.is_immutable(&plan) {
        return Err(not_immutable().with_hint("remove the current time, the session or the random value"));
    }
    let optimized = result_of(&context.optimize(&plan)?, columns.as_arrow()).filter(|_| is_row_by_row(&plan));
    let optimized = optimized.ok_or_else(|| {
        SqlError::unsupported("an index cannot have aggregates, windows or functions that return sets")
    })?;
    if depends_on_time_zone(&optimized, columns) {
        return Err(not_immutable().with_hint("convert each timestamptz with AT TIME ZONE 'UTC' first"));
    }
    Ok((plan, optimized))
}

/// Replaces the name of each column by its position in `schema`.
pub(super) fn with_positions(value: Expr, schema: &Schema) -> Result<Expr, SqlError> {
    let numbered = value.transform_up(on_expr(&mut |part| {
        Ok(match part {
            Expr::Column(column) => Transformed::yes(ident(format!("#{}", schema.index_of(&column.name)?))),
            other => Transformed::no(other),
        })
    }));
    Ok(numbered.map_err(to_sql_error)?.data)
}

fn has_collate_clause(value: &ast::Expr) -> bool {
    match value {
        ast::Expr::Nested(inner) => has_collate_clause(inner),
        other => matches!(other, ast::Expr::Collate { .. }),
    }
}

/// What the planner makes of an operand of `value = value` or `value < value`.
fn compared_form(
    context: &QueryContext,
    schema: &SchemaRef,
    value: ast::Expr,
    op: ast::BinaryOperator,
) -> Result<Expr, SqlError> {
    let operand = Box::new(ast::Expr::Nested(Box::new(value)));
    let test = ast::Expr::BinaryOp { left: operand.clone(), op, right: operand };
    let plan = context.plan_query(select_from_rows([test]), &[])?;

    let unsupported = || SqlError::unsupported("values of this type cannot be indexed").with_hint("cast them to text");
    let Some(Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq | Operator::Lt, .. })) = result_of(&plan, schema)
    else {
        return Err(unsupported());
    };

    let scan =
        LogicalPlanBuilder::scan("pg_rows", provider_as_source(Arc::new(EmptyTable::new(Arc::clone(schema)))), None);
    let plan = scan.and_then(|scan| scan.project([(*left).alias("pg_0")])?.build()).map_err(to_sql_error)?;
    result_of(&context.optimize(&plan)?, schema).ok_or_else(unsupported)
}

/// The only column of `plan`, as an expression over its scan.
fn result_of(plan: &LogicalPlan, schema: &Schema) -> Option<Expr> {
    let column = plan.schema().columns().into_iter().next()?;
    Some(comparable_form(over_scan(Expr::Column(column), plan)?, schema))
}

/// Functions take the zone of a `timestamptz` from the session, so only `AT TIME ZONE` may get such a value.
fn depends_on_time_zone(value: &Expr, columns: &DFSchema) -> bool {
    let has_zone = |expr: &Expr| matches!(expr.get_type(columns), Ok(DataType::Timestamp(_, Some(_))));
    let is_conversion = |expr: &Expr| matches!(expr, Expr::ScalarFunction(call) if call.name() == "timezone");
    let misuses_zone = |expr: &Expr| {
        if matches!(expr, Expr::ScalarFunction(call) if adds_time_zone(call)) {
            return Ok(true);
        } else if is_conversion(expr) || expr.try_as_col().is_some() {
            return Ok(false);
        }
        let mut is_used = has_zone(expr);
        let visited = expr.apply_children(|operand| {
            is_used |= has_zone(operand);
            Ok(TreeNodeRecursion::Continue)
        });
        visited.map(|_| is_used)
    };
    value.exists(misuses_zone).unwrap_or(true)
}

fn not_immutable() -> SqlError {
    SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, "functions in index expression must be marked IMMUTABLE")
}
