//! The state that an incremental `GROUP BY` keeps for one group, and its stored form: the number of rows, and a count
//! and a sum for each call.
//!
//! All sums are exact, also for floats and beyond 128 bits. Retracting a row therefore restores exactly the earlier
//! totals, and a sum that was too large for its type becomes valid again when the large value is deleted.
//!
//! `Entry` is the trait through which the cache of an operator loads the value of a key from the key-value store, and
//! saves it there. The *weight* of a row is +1 if it is inserted and -1 if it is retracted.

use datafusion::arrow::datatypes::i256;
use daybook_kv::{KvTable, TablesBatch};
use daybook_value::NumericSum;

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
    /// The exact sum is `integer + carry * 2^128`.
    pub carry: i64,
    /// Their sum, if they are floating-point numbers.
    pub float: Option<Box<ExactSum>>,
    /// Their sum, if they are `numeric` values without a fixed scale.
    pub numeric: Option<Box<NumericSum>>,
}

impl Sum {
    pub const NONE: Self = Self { count: 0, integer: 0, carry: 0, float: None, numeric: None };

    /// Adds `value * weight` to the integer sum.
    pub fn add(&mut self, value: i128, weight: i64) {
        let term = if weight == 1 { Some(value) } else { value.checked_mul(weight.into()) };
        if let Some(sum) = term.and_then(|term| term.checked_add(self.integer)) {
            self.integer = sum;
            return;
        }
        let term = i256::from_i128(value).wrapping_mul(i256::from_i128(weight.into()));
        let (low, high) = term.wrapping_add(i256::from_i128(self.integer)).to_parts();
        self.integer = low as i128;
        self.carry += high as i64 + i64::from(self.integer < 0);
    }

    pub fn merge(&mut self, other: &Self) {
        self.count += other.count;
        self.add(other.integer, 1);
        self.carry += other.carry;
        if let Some(numeric) = &other.numeric {
            self.numeric.get_or_insert_default().merge(numeric);
        }
        if let Some(float) = &other.float {
            self.float.get_or_insert_default().merge(float);
        }
    }
}

impl Entry for Totals {
    fn load(table: &KvTable, key: &[u8]) -> Result<Self, StateError> {
        let storage_key = key_layout::of_key(key);
        let Some(value) = table.get(&storage_key)? else { return Ok(Self::default()) };
        let (_, _, mut value) = key_layout::split(&storage_key, &value).ok_or(StateError::Malformed)?;
        read(&mut value).ok_or(StateError::Malformed)
    }

    fn save(&mut self, table: &KvTable, key: &[u8], batch: &mut TablesBatch) -> Result<(), StateError> {
        let storage_key = key_layout::of_key(key);
        if self.is_empty() {
            batch.remove(table, &storage_key)?;
            return Ok(());
        }
        let mut value = key_layout::begin_value(key);
        varint::put_signed(&mut value, self.rows.into());
        varint::put_unsigned(&mut value, self.sums.len() as u128);
        for sum in &self.sums {
            varint::put_signed(&mut value, sum.count.into());
            varint::put_signed(&mut value, sum.integer);
            // A tag says what follows: 0 for nothing, 1 for a float, 2 for a `numeric`, and 3 for a carry.
            if sum.carry != 0 {
                value.push(3);
                varint::put_signed(&mut value, sum.carry.into());
                continue;
            }

            value.push(if sum.numeric.is_some() { 2 } else { sum.float.is_some().into() });
            if let Some(numeric) = &sum.numeric {
                numeric.encode(&mut value);
            }
            if let Some(float) = &sum.float {
                float.encode(&mut value);
            }
        }
        batch.put(table, &storage_key, value)?;
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.rows == 0
    }

    fn has_negative_count(&self) -> bool {
        self.rows < 0 || self.sums.iter().any(|sum| sum.count < 0)
    }

    fn rows(&self) -> usize {
        usize::from(self.rows != 0)
    }

    fn bytes(&self) -> usize {
        let floats = self.sums.iter().filter_map(|sum| sum.float.as_ref()).map(|float| float.bytes()).sum::<usize>();
        let numerics = self.sums.iter().filter_map(|sum| sum.numeric.as_ref()).map(|sum| sum.bytes()).sum::<usize>();
        size_of::<Self>() + numerics + self.sums.len() * size_of::<Sum>() + floats
    }
}

fn read(value: &mut &[u8]) -> Option<Totals> {
    let rows = varint::take_i64(value)?;
    let sums = (0..varint::take_unsigned(value)?).map(|_| {
        let count = varint::take_i64(value)?;
        let integer = varint::take_signed(value)?;
        let (tag, rest) = value.split_first()?;
        *value = rest;
        let float = if *tag == 1 { Some(Box::new(ExactSum::decode(value)?)) } else { None };
        let numeric = if *tag == 2 { Some(Box::new(NumericSum::decode(value)?)) } else { None };
        let carry = if *tag == 3 { varint::take_i64(value)? } else { 0 };
        Some(Sum { count, integer, carry, float, numeric })
    });
    Some(Totals { rows, sums: sums.collect::<Option<_>>()? })
}
