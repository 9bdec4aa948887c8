//! The functions and operators of pgvector's type `vector`.
//!
//! A vector is stored as text. A scan can return it as the bytes of a [`Point`] instead, so that a distance parses nothing.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, BinaryViewArray, Float64Array, StringArray, make_view};
use datafusion::arrow::buffer::Buffer;
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{ColumnarValue, Expr, Signature, Volatility};
use daybook_search::{Metric, Point};
use daybook_value::{Cells, Vector};

use crate::builder::{Call, Returns};
use crate::overloads::{Answer, FunctionTable, Kernels, Row};
use crate::{Function, Type, argument_types, external};

const DISTANCES: &str = "operator<->(vector, vector) float8; l2_distance(vector, vector) float8; \
    operator<=>(vector, vector) float8; cosine_distance(vector, vector) float8; \
    operator<+>(vector, vector) float8; l1_distance(vector, vector) float8; \
    operator<#>(vector, vector) float8; inner_product(vector, vector) float8";

pub(super) const TABLE: FunctionTable = &[
    (DISTANCES, |row| {
        let point = |at: usize| -> Answer<Vec<u8>> {
            let mut bytes = Vec::new();
            vector(row, at).map(|vector| vector.write_point(&mut bytes)).map(|()| bytes)
        };
        Ok(metric_named(row.name).distance(Point::of_bytes(&point(0)?), Point::of_bytes(&point(1)?))?.into())
    }),
    ("vector_dims(vector) int", |row| Ok((vector(row, 0)?.dimensions() as i64).into())),
    ("vector_norm(vector) float8", |row| Ok(vector(row, 0)?.norm().into())),
    // The cast of an array of numbers.
    ("daybook_vector(any) vector", |row| {
        Ok(Vector::parse(&row.text(0).replace('{', "[").replace('}', "]"))?.to_string().into())
    }),
];

pub(super) const KERNELS: Kernels = &[(DISTANCES, |batch| {
    let points =
        |at: usize| if let Cells::Text(texts) = batch.first.cell(at).0 { Some(points_of(texts)) } else { None };
    let sides = [points(0)?, points(1)?];
    let is_valid = sides.iter().all(|side| side.iter().flatten().all(|bytes| !bytes.is_empty()));
    let distances = is_valid.then(|| distances(metric_named(batch.first.name), &sides, batch.rows()))?;
    Some(Arc::new(distances.ok()?))
})];

/// The metric, if `call` computes the distance of two vectors.
pub fn metric_of(call: &ScalarFunction) -> Option<Metric> {
    let is_vector = |kind: &Type| *kind == Type::Captured(daybook_value::CapturedType::Vector);
    let is_distance = call.args.len() == 2 && argument_types(call)?.iter().all(is_vector);
    is_distance.then(|| metric_named(call.name()))
}

/// The same distance as `call`, for operands of which each can be a text or the bytes of a point.
pub fn distance_of_points(call: ScalarFunction) -> Expr {
    let returns: Returns = |_, _| Ok(Arc::new(Field::new("distance", DataType::Float64, true)));
    let compute: Call = |args, name| {
        let points = |at: usize| {
            let side = args.args[at].to_array(1)?;
            Ok::<_, datafusion::common::DataFusionError>(
                side.as_binary_view_opt().cloned().unwrap_or_else(|| points_of(side.as_string())),
            )
        };
        let distances = distances(metric_named(name), &[points(0)?, points(1)?], args.number_rows).map_err(external)?;
        Ok(ColumnarValue::Array(Arc::new(distances) as ArrayRef))
    };
    let function = Function::new("distance", Signature::any(2, Volatility::Immutable), returns, compute);
    function.with_setting(call.name()).build().call(call.args)
}

/// The bytes of a [`Point`] for each text. An invalid one gets no bytes, so that only its distances fail.
pub fn points_of(texts: &StringArray) -> BinaryViewArray {
    let mut bytes = Vec::new();
    let mut views = Vec::with_capacity(texts.len());
    for (row, text) in texts.iter().enumerate() {
        // A join repeats the vector of one side.
        if row > 0 && texts.is_valid(row - 1) && text == Some(texts.value(row - 1)) {
            views.push(views[row - 1]);
            continue;
        }

        let start = bytes.len();
        text.and_then(|text| Vector::parse(text).ok()).inspect(|vector| vector.write_point(&mut bytes));
        views.push(make_view(
            &bytes[start..],
            0,
            u32::try_from(start).expect("the points of a batch have less than 4 GB"),
        ));
    }
    bytes.shrink_to_fit();
    BinaryViewArray::new(views.into(), vec![Buffer::from_vec(bytes)], texts.nulls().cloned())
}

/// Each side has a point for each of the `rows`, or one for all.
pub fn distances(metric: Metric, sides: &[BinaryViewArray; 2], rows: usize) -> Answer<Float64Array> {
    let [mut many, mut other] = sides.each_ref();
    if many.len() != rows {
        std::mem::swap(&mut many, &mut other);
    }
    if many.len() == rows && other.len() == 1 && other.is_valid(0) {
        let points = Vec::from_iter(many.iter().flatten().map(Point::of_bytes));
        let found = metric.distances(&points, Point::of_bytes(other.value(0)))?;
        let Some(nulls) = many.nulls() else { return Ok(found.into()) };
        let mut found = found.into_iter();
        return Ok(nulls.iter().map(|is_valid| is_valid.then(|| found.next()).flatten()).collect());
    }

    let pair = |row: usize| {
        let [one, other] = sides.each_ref().map(|side| {
            let row = row.min(side.len() - 1);
            side.is_valid(row).then(|| Point::of_bytes(side.value(row)))
        });
        one.zip(other).map(|(one, other)| metric.distance(one, other)).transpose()
    };
    (0..rows).map(pair).collect()
}

fn metric_named(name: &str) -> Metric {
    match name {
        "operator<->" | "l2_distance" => Metric::L2,
        "operator<=>" | "cosine_distance" => Metric::Cosine,
        "operator<+>" | "l1_distance" => Metric::L1,
        "operator<#>" => Metric::NegativeProduct,
        _ => Metric::Product,
    }
}

fn vector(row: &Row<'_>, at: usize) -> Answer<Vector> {
    Vector::parse(row.text(at))
}
