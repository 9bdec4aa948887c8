//! Parses, prints and compares values of PostgreSQL's types `inet` and `cidr`. Such a value is an IP address with the
//! length of its network mask, as in `192.168.0.1/24`. If a source copies such a column from PostgreSQL, Daybook stores
//! it as text. The SQL functions and operators for these types use [`Address`].

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};

use daybook_text::SqlError;

use super::CapturedType;

const V4_BITS: u32 = 32;
const V6_BITS: u32 = 128;

/// A value of `inet` or `cidr`. It is displayed as an `inet`, which omits a mask that covers the whole address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Address {
    /// An IPv4 address is in the highest bits.
    bits: u128,
    /// The length of an address of its family.
    width_bits: u32,
    mask_bits: u32,
}

impl Address {
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        Self::read(text).ok_or_else(|| CapturedType::Inet.invalid(text))
    }

    /// Reads a `cidr`, in which all bits after the mask must be zero.
    pub fn parse_network(text: &str) -> Result<Self, SqlError> {
        Self::read(text).filter(|address| *address == address.network()).ok_or_else(|| CapturedType::Cidr.invalid(text))
    }

    fn read(text: &str) -> Option<Self> {
        let (host, mask_bits) = match text.split_once('/') {
            Some((host, mask)) => (host, Some(mask.parse::<u32>().ok()?)),
            None => (text, None),
        };

        let (bits, width_bits) = if host.contains(':') {
            (host.parse::<Ipv6Addr>().ok()?.to_bits(), V6_BITS)
        } else {
            // With a mask, the last bytes can be omitted, as in `10/8`.
            let omitted = mask_bits.map_or(0, |_| 3_usize.saturating_sub(host.matches('.').count()));
            let address: Ipv4Addr = format!("{host}{}", ".0".repeat(omitted)).parse().ok()?;
            (u128::from(address.to_bits()) << (V6_BITS - V4_BITS), V4_BITS)
        };
        let mask_bits = mask_bits.unwrap_or(width_bits);
        (mask_bits <= width_bits).then_some(Self { bits, width_bits, mask_bits })
    }

    /// The version of IP: 4 or 6.
    pub fn family(self) -> u32 {
        if self.width_bits == V4_BITS { 4 } else { 6 }
    }

    pub fn mask_bits(self) -> u32 {
        self.mask_bits
    }

    /// The same with another mask, or with the longest one for -1. `None` if its family has no such mask.
    pub fn with_mask_bits(self, bits: i64) -> Option<Self> {
        let mask_bits = if bits == -1 { self.width_bits } else { u32::try_from(bits).ok()? };
        (mask_bits <= self.width_bits).then_some(Self { mask_bits, ..self })
    }

    /// Clears the bits after the mask.
    #[must_use]
    pub fn network(self) -> Self {
        Self { bits: self.bits & !u128::MAX.checked_shr(self.mask_bits).unwrap_or(0), ..self }
    }

    /// Whether the network of `other` is this network or a part of it.
    pub fn includes(self, other: Self) -> bool {
        self.mask_bits <= other.mask_bits && Self { mask_bits: self.mask_bits, ..other }.network() == self.network()
    }

    /// The address without the mask.
    pub fn host(self) -> String {
        if self.width_bits == V4_BITS {
            return Ipv4Addr::from_bits((self.bits >> (V6_BITS - V4_BITS)) as u32).to_string();
        }
        // PostgreSQL also prints these addresses in the notation of IPv4.
        match u32::try_from(self.bits) {
            Ok(last) if last > u32::from(u16::MAX) => format!("::{}", Ipv4Addr::from_bits(last)),
            _ => Ipv6Addr::from_bits(self.bits).to_string(),
        }
    }

    /// The printed form of a `cidr`, and the result of a cast to `text`.
    pub fn with_mask(self) -> String {
        format!("{}/{}", self.host(), self.mask_bits)
    }

    /// Sorts by the family, then by the network, with a network before its parts, and then by the whole address.
    pub(super) fn key(self) -> String {
        let digits = format!("{:0128b}", self.bits);
        format!("{}{} {:032x}", self.family(), &digits[..self.mask_bits as usize], self.bits)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&if self.mask_bits == self.width_bits { self.host() } else { self.with_mask() })
    }
}
