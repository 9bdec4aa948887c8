//! Variable-length integers for stored rows and state, where most weights and lengths fit in one byte.
//!
//! Each byte has seven bits of the number, least significant first, and its top bit says whether another byte follows.
//! Signed integers use zigzag encoding, so small negative numbers are short too.

/// Appends an integer.
pub fn put_unsigned(out: &mut Vec<u8>, mut value: u128) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends an integer that can be negative.
pub fn put_signed(out: &mut Vec<u8>, value: i128) {
    put_unsigned(out, ((value << 1) ^ (value >> 127)) as u128);
}

/// Reads an integer from the front of `bytes`. Returns `None` if it is malformed.
pub fn take_unsigned(bytes: &mut &[u8]) -> Option<u128> {
    let mut value = 0u128;
    for shift in (0..128).step_by(7) {
        let (first, rest) = bytes.split_first()?;
        *bytes = rest;
        value |= u128::from(first & 0x7f) << shift;
        if first & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// Like [`take_unsigned`], for an integer that can be negative.
pub fn take_signed(bytes: &mut &[u8]) -> Option<i128> {
    let value = take_unsigned(bytes)?;
    Some((value >> 1) as i128 ^ -((value & 1) as i128))
}

/// Like [`take_signed`], but also `None` if the integer needs more than 64 bits.
pub fn take_i64(bytes: &mut &[u8]) -> Option<i64> {
    take_signed(bytes)?.try_into().ok()
}

/// Reads length-prefixed bytes.
pub fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_unsigned(bytes)?).ok()?;
    let (front, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(front)
}

/// Appends bytes with their length.
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_unsigned(out, bytes.len() as u128);
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests;
