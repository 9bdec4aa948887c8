//! The functions with which applications turn a name into the key of an advisory lock: `hashtext`, and the cast of a
//! digest to a number, as in `('x' || md5(name))::bit(64)::bigint`. They give the same numbers as PostgreSQL on a
//! little-endian machine, because applications also use them to assign rows to workers.

use daybook_text::{SqlError, sqlstate};

use crate::overloads::{Answer, FunctionTable, Row};

pub(super) const TABLE: FunctionTable = &[
    ("hashtext(text) int", |row| Ok(i64::from(hash(row.text(0).as_bytes(), 0) as i32).into())),
    ("hashtextextended(text, bigint) bigint", |row| {
        Ok(hash(row.text(0).as_bytes(), row.int(1).cast_unsigned()).cast_signed().into())
    }),
    ("bits_as_int(text, int) int", |row| Ok(i64::from(bits(row, i32::BITS)? as i32).into())),
    ("bits_as_bigint(text, int) bigint", |row| Ok(bits(row, i64::BITS)?.cast_signed().into())),
];

/// The number that the first bits of a text such as `x1f` or `b101` make. Missing bits are 0.
fn bits(row: &Row<'_>, length_max: u32) -> Answer<u64> {
    let length = u32::try_from(row.int(1)).ok().filter(|length| (1..=length_max).contains(length));
    let too_long = || format!("a cast to an integer of {length_max} bits needs bit(1) to bit({length_max})");
    let length = length.ok_or_else(|| SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, too_long()))?;

    let (digits, width, notation) = match row.text(0).strip_prefix(['x', 'X']) {
        Some(digits) => (digits, 4, "hexadecimal"),
        None => (row.text(0).strip_prefix(['b', 'B']).unwrap_or(row.text(0)), 1, "binary"),
    };
    // The first bit of the text is the highest one.
    let mut all = 0;
    for (at, digit) in digits.chars().enumerate() {
        let invalid = || format!("\"{digit}\" is not a valid {notation} digit");
        let value = digit
            .to_digit(1 << width)
            .ok_or_else(|| SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, invalid()))?;
        all |= 64_usize.checked_sub((at + 1) * width).map_or(0, |shift| u64::from(value) << shift);
    }
    Ok(all >> (u64::BITS - length))
}

/// Bob Jenkins' hash `lookup3`, with PostgreSQL's initial state and its treatment of the last bytes.
fn hash(bytes: &[u8], seed: u64) -> u64 {
    let mut state = [(bytes.len() as u32).wrapping_add(0x9e37_79b9 + 3_923_095); 3];
    if seed != 0 {
        add(&mut state, [(seed >> 32) as u32, seed as u32, 0]);
        mix(&mut state);
    }

    let (blocks, rest) = bytes.as_chunks();
    for block in blocks {
        add(&mut state, words(block));
        mix(&mut state);
    }

    let mut last = [0; 12];
    last[..rest.len()].copy_from_slice(rest);
    let [first, second, third] = words(&last);
    add(&mut state, [first, second, third << 8]);

    for (round, rotation) in [14, 11, 25, 16, 4, 14, 24].into_iter().enumerate() {
        let source = state[(round + 1) % 3];
        let target = &mut state[(round + 2) % 3];
        *target = (*target ^ source).wrapping_sub(source.rotate_left(rotation));
    }
    (u64::from(state[1]) << 32) | u64::from(state[2])
}

fn words(block: &[u8; 12]) -> [u32; 3] {
    std::array::from_fn(|at| u32::from_le_bytes(block.as_chunks().0[at]))
}

fn add(state: &mut [u32; 3], words: [u32; 3]) {
    state.iter_mut().zip(words).for_each(|(sum, word)| *sum = sum.wrapping_add(word));
}

fn mix(state: &mut [u32; 3]) {
    for (round, rotation) in [4, 6, 8, 16, 19, 4].into_iter().enumerate() {
        let [target, next, source] = [round % 3, (round + 1) % 3, (round + 2) % 3];
        state[target] = state[target].wrapping_sub(state[source]) ^ state[source].rotate_left(rotation);
        state[source] = state[source].wrapping_add(state[next]);
    }
}
