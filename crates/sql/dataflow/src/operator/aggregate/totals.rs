//! The stored totals of a group.

use daybook_kv::{Table, TablesBatch};

use crate::exact_sum::ExactSum;
use crate::state::{Entry, StateError, key_layout};
use crate::varint;

#[derive(Default)]
pub(crate) struct Totals {
    /// The number of rows. A group with no rows does not exist.
    pub rows: i64,
    /// One for each call; none before the first row.
    pub sums: Box<[Sum]>,
}

/// The stored totals of one call.
#[derive(Clone, Debug)]
pub(crate) struct Sum {
    /// The number of contributing rows; for bool_and and bool_or, the number of true values.
    pub count: i64,
    /// Their sum as an integer, wrapping; for bool_and and bool_or the count of those that are false.
    pub integer: i128,
    /// Their sum, if they are floating-point numbers.
    pub float: Option<Box<ExactSum>>,
}

impl Sum {
    pub const NONE: Self = Self { count: 0, integer: 0, float: None };

    pub fn merge(&mut self, other: &Self) {
        self.count += other.count;
        self.integer = self.integer.wrapping_add(other.integer);
        if let Some(float) = &other.float {
            self.float.get_or_insert_default().merge(float);
        }
    }
}

impl Entry for Totals {
    fn load(table: &Table, key: &[u8]) -> Result<Self, StateError> {
        let place = key_layout::of_key(key);
        let Some(value) = table.get(&place)? else { return Ok(Self::default()) };
        let (_, _, mut value) = key_layout::split(&place, &value).ok_or(StateError::Malformed)?;
        read(&mut value).ok_or(StateError::Malformed)
    }

    fn save(&mut self, table: &Table, key: &[u8], batch: &mut TablesBatch) -> Result<(), StateError> {
        let place = key_layout::of_key(key);
        if self.is_empty() {
            batch.remove(table, &place)?;
            return Ok(());
        }
        let mut value = key_layout::begin_value(key);
        varint::put_signed(&mut value, self.rows.into());
        varint::put_unsigned(&mut value, self.sums.len() as u128);
        for sum in &self.sums {
            varint::put_signed(&mut value, sum.count.into());
            varint::put_signed(&mut value, sum.integer);
            value.push(u8::from(sum.float.is_some()));
            if let Some(float) = &sum.float {
                float.encode(&mut value);
            }
        }
        batch.put(table, &place, value)?;
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.rows == 0
    }

    fn rows(&self) -> usize {
        usize::from(self.rows != 0)
    }

    fn bytes(&self) -> usize {
        let floats = self.sums.iter().filter_map(|sum| sum.float.as_ref()).map(|float| float.bytes()).sum::<usize>();
        size_of::<Self>() + self.sums.len() * size_of::<Sum>() + floats
    }
}

fn read(value: &mut &[u8]) -> Option<Totals> {
    let rows = varint::take_i64(value)?;
    let sums = (0..varint::take_unsigned(value)?).map(|_| {
        let (count, integer) = (varint::take_i64(value)?, varint::take_signed(value)?);
        let (has_float, rest) = value.split_first()?;
        *value = rest;
        let float = if *has_float == 1 { Some(Box::new(ExactSum::decode(value)?)) } else { None };
        Some(Sum { count, integer, float })
    });
    Some(Totals { rows, sums: sums.collect::<Option<_>>()? })
}
