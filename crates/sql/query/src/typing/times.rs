//! The common type of dates, times and intervals.
//!
//! DataFusion would choose nanoseconds, which only cover the years 1677 to 2262, and could drop the time zone.

use std::mem::take;

use datafusion::common::Result;
use datafusion::logical_expr::cast;

use super::numbers::{Operand, type_of};
use crate::functions::{Type, failure};

pub(super) fn unify(operands: &mut [Operand<'_>]) -> Result<()> {
    let kinds: Vec<_> = operands.iter().map(|(value, schema)| type_of(value, schema)).collect();
    let Some(common) = kinds.iter().filter(|kind| kind.is_temporal()).max_by_key(|kind| Type::of(kind)) else {
        return Ok(());
    };
    if kinds.iter().any(|kind| kind.is_nested()) {
        return Ok(());
    }
    for ((value, _), kind) in operands.iter_mut().zip(&kinds).filter(|(_, kind)| *kind != common && !kind.is_null()) {
        let (from, to) = (Type::of(kind), Type::of(common));
        if from.cost(&to).is_none() {
            return Err(failure("42804", format!("types {from} and {to} cannot be matched; add a cast")));
        }
        **value = cast(take(*value), common.clone());
    }
    Ok(())
}
