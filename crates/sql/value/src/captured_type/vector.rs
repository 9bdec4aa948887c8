//! Parses values of pgvector's type `vector`, such as `[1,0.5,-2]`, and computes their distances. If a source copies
//! such a column from PostgreSQL, Daybook stores it as text. The SQL operators for this type use [`Vector`].
//!
//! Sums have single precision, as in pgvector. Its order of additions depends on the processor, so the last digits can differ.

use std::fmt;

use bytes::BytesMut;
use daybook_text::{SqlError, sqlstate};
use daybook_types::is_space;

use super::CapturedType;
use crate::number::write_float4;

/// A value of `vector`. It has at least one element, and all are finite.
#[derive(Clone, Debug)]
pub struct Vector(Vec<f32>);

impl Vector {
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let element = |text: &str| text.trim_matches(is_space).parse::<f32>().ok().filter(|value| value.is_finite());
        let list = text.trim_matches(is_space).strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let elements = list.and_then(|list| list.split(',').map(element).collect::<Option<Vec<_>>>());
        elements.map(Self).ok_or_else(|| CapturedType::Vector.invalid(text))
    }

    pub fn dimensions(&self) -> usize {
        self.0.len()
    }

    pub fn norm(&self) -> f64 {
        self.0.iter().map(|value| f64::from(*value).powi(2)).sum::<f64>().sqrt()
    }

    pub fn l1_distance(&self, other: &Self) -> Result<f64, SqlError> {
        self.sum(other, |own, other| (own - other).abs())
    }

    pub fn l2_distance(&self, other: &Self) -> Result<f64, SqlError> {
        self.sum(other, |own, other| (own - other) * (own - other)).map(f64::sqrt)
    }

    pub fn inner_product(&self, other: &Self) -> Result<f64, SqlError> {
        self.sum(other, |own, other| own * other)
    }

    /// One minus the cosine of the angle between two vectors. It is NaN if one of them has only zeros.
    pub fn cosine_distance(&self, other: &Self) -> Result<f64, SqlError> {
        let similarity = self.inner_product(other)? / (self.inner_product(self)? * other.inner_product(other)?).sqrt();
        // A division can give a NaN with a sign, which Arrow would sort before all numbers.
        Ok(if similarity.is_nan() { f64::NAN } else { 1.0 - similarity.clamp(-1.0, 1.0) })
    }

    fn sum(&self, other: &Self, term: fn(f32, f32) -> f32) -> Result<f64, SqlError> {
        if self.dimensions() != other.dimensions() {
            let message = format!("different vector dimensions {} and {}", self.dimensions(), other.dimensions());
            return Err(SqlError::new(sqlstate::DATA_EXCEPTION, message));
        }
        let sum = self.0.iter().zip(&other.0).fold(0.0_f32, |sum, (own, other)| sum + term(*own, *other));
        Ok(if sum.is_nan() { f64::NAN } else { f64::from(sum) })
    }

    /// Sorts by the first element that differs.
    pub(super) fn key(&self) -> String {
        let element = |value: &f32| {
            // The addition turns -0 into 0.
            let bits = (value + 0.0).to_bits();
            format!("{:08x}", if *value < 0.0 { !bits } else { bits | (1 << 31) })
        };
        self.0.iter().map(element).collect()
    }
}

impl fmt::Display for Vector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut list = BytesMut::new();
        for value in &self.0 {
            if !list.is_empty() {
                list.extend_from_slice(b",");
            }
            write_float4(&mut list, *value);
        }
        write!(f, "[{}]", String::from_utf8_lossy(&list))
    }
}
