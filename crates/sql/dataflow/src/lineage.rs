//! Computes the *lineage* of each operator: a hash of what its rows mean, in terms of the input tables.
//!
//! A view is planned again after each restart, possibly by a newer release whose optimizer makes a slightly different
//! plan. Its stored state can be the only copy of its data, so it must be used whenever it still fits, and never
//! otherwise. The state is therefore identified by lineage, and not by the text of the query or of the plan.
//!
//! Equal lineage must imply equal rows with equal encodings. It does not depend on the program's version, on how
//! DataFusion prints a plan, on aliases, on nullability, or on how projections and filters are divided into nodes.
//! Every word that is hashed here is part of the disk format (`docs/formats/view-state.md`).

use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::NullTreatment;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, SortExpr, WindowFrameBound};
use xxhash_rust::xxh3::xxh3_128;

use crate::codec::RowCodec;

/// The hash of a description.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Digest(pub u128);

/// The origin of an operator's output.
#[derive(Clone, Debug)]
pub(crate) struct Lineage {
    /// Which rows it has.
    pub rows: Digest,
    /// How each column is computed.
    pub columns: Vec<Digest>,
}

impl Lineage {
    /// The output of an operator that `rows` describes completely.
    pub fn of_operator(rows: Digest, schema: &Schema) -> Self {
        let columns = (0..schema.fields().len()).map(|at| Digest::new(format!("column {at}"), [rows])).collect();
        Self { rows, columns }
    }

    /// The rows for which `predicate` holds. The hashes of its conditions are added, so neither their order nor their
    /// division into several filters has an effect.
    pub fn filtered(&self, predicate: &Expr, schema: &DFSchema) -> Result<Self> {
        let conditions = self.expressions(split_conjunction(predicate), schema)?;
        let rows = conditions.iter().fold(self.rows.0, |sum, condition| sum.wrapping_add(condition.0));
        Ok(Self { rows: Digest(rows), columns: self.columns.clone() })
    }

    /// Describes whole rows, as an operator stores them.
    pub fn stored(&self, schema: &Schema) -> Digest {
        let types = schema.fields().iter().map(|field| Digest::of_type(field.data_type()));
        Digest::new("rows", self.columns.iter().copied().chain(types).chain([self.rows]))
    }

    /// Describes expressions over these rows, whose columns have the names in `schema`.
    pub fn expressions<'e>(&self, list: impl IntoIterator<Item = &'e Expr>, schema: &DFSchema) -> Result<Vec<Digest>> {
        list.into_iter().map(|expression| self.expression(expression, schema)).collect()
    }

    fn expression(&self, expression: &Expr, schema: &DFSchema) -> Result<Digest> {
        let mut parts = Vec::new();
        match expression {
            Expr::Alias(alias) => return self.expression(&alias.expr, schema),
            Expr::Column(column) => return Ok(self.columns[schema.index_of_column(column)?]),
            Expr::Literal(value, _) => return Digest::of_value(value),
            Expr::Cast(cast) => parts.push(Digest::of_type(cast.field.data_type())),
            Expr::TryCast(cast) => parts.push(Digest::of_type(cast.field.data_type())),
            // A `Fold` is a user-defined aggregate. Its name does not determine its result, so its definition is
            // hashed.
            Expr::AggregateFunction(call) => {
                parts.extend(daybook_query::Fold::of(&call.func).map(|fold| Digest::new(&fold.0.definition, [])));
            }
            Expr::WindowFunction(call) => {
                parts.extend(daybook_query::fold_of_window(call).map(|fold| Digest::new(&fold.0.definition, [])));
                let frame = &call.params.window_frame;
                parts.extend([frame_bound(&frame.start_bound)?, frame_bound(&frame.end_bound)?]);
            }
            _ => {}
        }

        expression.apply_children(|operand| {
            parts.push(self.expression(operand, schema)?);
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(Digest::new(operation(expression), parts))
    }
}

impl Digest {
    pub fn new(words: impl Into<String>, parts: impl IntoIterator<Item = Self>) -> Self {
        let mut bytes = words.into().into_bytes();
        bytes.push(0);
        bytes.extend(parts.into_iter().flat_map(|part| part.0.to_be_bytes()));
        Self(xxh3_128(&bytes))
    }

    pub fn of_value(value: &ScalarValue) -> Result<Self> {
        let content = match RowCodec::new([value.data_type()]) {
            Ok(codec) => xxh3_128(codec.encode(&[value.to_array()?])?.row(0)),
            Err(_) => xxh3_128(value.to_string().as_bytes()),
        };
        Ok(Self::new("value", [Self::of_type(&value.data_type()), Self(content)]))
    }

    /// Types that differ only in their layout in memory have the same row format, and so the same digest.
    pub fn of_type(data_type: &DataType) -> Self {
        use DataType::*;
        let bytes = data_type.primitive_width().unwrap_or_default();
        let words = match data_type {
            List(item) | LargeList(item) => return Self::new("array", [Self::of_type(item.data_type())]),
            Struct(fields) => return Self::new("record", fields.iter().map(|field| Self::of_type(field.data_type()))),
            Null => "null".to_owned(),
            Boolean => "boolean".to_owned(),
            Utf8 | LargeUtf8 | Utf8View => "text".to_owned(),
            Binary | LargeBinary | BinaryView => "bytes".to_owned(),
            FixedSizeBinary(length) => format!("bytes {length}"),
            Int8 | Int16 | Int32 | Int64 => format!("integer {bytes}"),
            UInt8 | UInt16 | UInt32 | UInt64 => format!("unsigned {bytes}"),
            Float16 | Float32 | Float64 => format!("float {bytes}"),
            Decimal128(_, scale) | Decimal256(_, scale) => format!("decimal {bytes} {scale}"),
            Date32 | Date64 => format!("date {bytes}"),
            Time32(unit) | Time64(unit) => format!("time {}", *unit as u8),
            Timestamp(unit, zone) => format!("timestamp {} {}", *unit as u8, zone.is_some()),
            Duration(unit) => format!("duration {}", *unit as u8),
            Interval(_) => format!("interval {bytes}"),
            // No SQL type uses these.
            other => other.to_string(),
        };
        Self::new(words, [])
    }
}

/// The direction and the position of nulls for each sort key.
pub(crate) fn directions(order: &[SortExpr]) -> String {
    order.iter().map(|key| format!("({} {})", key.asc, key.nulls_first)).collect()
}

/// An expression without its operands.
fn operation(expression: &Expr) -> String {
    let call = |name: &str, arguments: usize, distinct: bool, nulls, order| {
        let ignores_nulls = nulls == Some(NullTreatment::IgnoreNulls);
        format!("{name} {arguments} {distinct} {ignores_nulls} {}", directions(order))
    };

    match expression {
        Expr::BinaryExpr(binary) => binary.op.to_string(),
        Expr::ScalarFunction(function) => format!("call {}", function.name()),
        Expr::HigherOrderFunction(function) => format!("call {}", function.func.name()),
        Expr::AggregateFunction(function) => {
            let with = &function.params;
            call(function.func.name(), with.args.len(), with.distinct, with.null_treatment, &with.order_by)
        }
        Expr::WindowFunction(function) => {
            let with = &function.params;
            let call = call(function.fun.name(), with.args.len(), with.distinct, with.null_treatment, &with.order_by);
            format!("{call} over {} {}", with.partition_by.len(), with.window_frame.units)
        }
        Expr::Like(like) | Expr::SimilarTo(like) => {
            let escape = like.escape_char.unwrap_or('\\');
            format!("{} {} {} {escape}", expression.variant_name(), like.negated, like.case_insensitive)
        }
        Expr::Between(between) => format!("between {}", between.negated),
        Expr::InList(list) => format!("in {}", list.negated),
        Expr::Case(case) => format!("case {}", case.expr.is_some()),
        Expr::LambdaVariable(variable) => format!("variable {}", variable.name),
        other => other.variant_name().to_owned(),
    }
}

fn frame_bound(bound: &WindowFrameBound) -> Result<Digest> {
    Ok(match bound {
        WindowFrameBound::Preceding(distance) => Digest::new("preceding", [Digest::of_value(distance)?]),
        WindowFrameBound::CurrentRow => Digest::new("current row", []),
        WindowFrameBound::Following(distance) => Digest::new("following", [Digest::of_value(distance)?]),
    })
}

/// Computes a hash of a type. Types with the same digest have the same encoding in stored rows.
pub fn type_digest(data_type: &DataType) -> u128 {
    Digest::of_type(data_type).0
}
