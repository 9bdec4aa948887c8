//! Finds the common type of expressions of which one becomes the value, such as the branches of a `CASE`. In
//! `CASE WHEN c THEN 1 ELSE 2.5 END`, both numbers must be converted to one type, which PostgreSQL's rules choose.

use datafusion::common::Result;

use super::numbers::{Operand, common, convert_all, number_types};
use super::{constants, parameters, times, uuids};

/// Gives the alternatives of one value, such as the results of a CASE, the same type if they are numbers.
pub(super) fn unify(operands: &mut [Operand<'_>]) -> Result<()> {
    constants::read_strings(operands)?;
    parameters::read_texts(operands)?;
    uuids::read_constants(operands)?;
    times::unify(operands)?;
    number_types(operands)?.map_or(Ok(()), |kinds| convert_all(operands, &common(&kinds, true)))
}
