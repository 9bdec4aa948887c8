//! Ranges, `hstore`, network addresses, vectors and the types of text search. A *source* copies (*captures*) the tables of
//! another database. These can have columns of such PostgreSQL types, and Daybook stores them as the text that PostgreSQL
//! prints. This module reads that text, so that queries can compare the values and compute with them.
//!
//! A query can spell a value in many ways. For example, `[1,3]` and `(0,4)` are the same `int4range`, which PostgreSQL
//! prints as `[1,4)`. Every constant gets that printed form first, so that most types can test equality on the bytes.

mod address;
mod hstore;
mod range;
mod vector;

use arrow::datatypes::Field;
use daybook_search::{Query, TextVector};
use daybook_text::{SqlError, sqlstate};
use daybook_types::is_space;

pub use self::address::Address;
pub use self::hstore::Hstore;
pub use self::range::{Bound, Element, Range, Subtype};
pub use self::vector::{VECTOR_DIMENSIONS_MAX, Vector};
use crate::{Comparison, Zone};

/// The length of a MAC address, in hexadecimal digits.
const MAC_DIGITS: usize = 12;

/// A type whose values are stored as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum CapturedType {
    Inet,
    Cidr,
    Macaddr,
    Hstore,
    /// The type `vector` of the extension pgvector.
    Vector,
    Range(Subtype),
    /// A `tsvector` with the stems of PostgreSQL 18. It is accepted in place of the other one.
    NewerTsvector,
    Tsvector,
    Tsquery,
}

impl CapturedType {
    const PLAIN: [Self; 8] = [
        Self::Inet,
        Self::Cidr,
        Self::Macaddr,
        Self::Hstore,
        Self::Vector,
        Self::NewerTsvector,
        Self::Tsvector,
        Self::Tsquery,
    ];

    /// The type that has this name in PostgreSQL.
    pub fn named(name: &str) -> Option<Self> {
        Self::PLAIN.into_iter().chain(Subtype::ALL.map(Self::Range)).find(|kind| kind.name() == name)
    }

    /// The type of a column or of its elements.
    pub fn of_field(field: &Field) -> Option<Self> {
        if let Comparison::Typed(kind) = Comparison::of_field(field)? { Some(kind) } else { None }
    }

    pub fn is_of_search(self) -> bool {
        self.is_tsvector() || self == Self::Tsquery
    }

    pub fn is_tsvector(self) -> bool {
        matches!(self, Self::NewerTsvector | Self::Tsvector)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Inet => "inet",
            Self::Cidr => "cidr",
            Self::Macaddr => "macaddr",
            Self::Hstore => "hstore",
            Self::Vector => "vector",
            Self::Range(subtype) => subtype.range_name(),
            Self::NewerTsvector => "tsvector_18",
            Self::Tsvector => "tsvector",
            Self::Tsquery => "tsquery",
        }
    }

    /// Converts any spelling of a value to the one that PostgreSQL prints in UTC. `zone` applies to times that name none.
    pub fn printed(self, text: &str, zone: Zone) -> Result<String, SqlError> {
        Ok(match self {
            Self::Inet => Address::parse(text)?.to_string(),
            Self::Cidr => Address::parse_network(text)?.with_mask(),
            Self::Macaddr => mac_address(text).ok_or_else(|| self.invalid(text))?,
            Self::Hstore => Hstore::parse(text)?.to_string(),
            Self::Vector => Vector::parse(text)?.to_string(),
            Self::Range(subtype) => Range::parse(subtype, text, zone)?.to_string(),
            Self::NewerTsvector | Self::Tsvector => TextVector::parse(text)?.to_string(),
            Self::Tsquery => Query::parse(None, text)?.to_string(),
        })
    }

    /// Whether equal values are always printed alike. That is not so for 1.0 and 1.00, or for 0 and -0.
    pub fn is_equal_as_text(self) -> bool {
        !matches!(self, Self::Vector | Self::Range(Subtype::Numeric))
    }

    /// A text whose bytes sort as the printed `value` does. `None` if it is invalid, or if the type has no order.
    pub fn key(self, value: &str) -> Option<String> {
        match self {
            Self::Inet | Self::Cidr => Some(Address::parse(value).ok()?.key()),
            Self::Macaddr => Some(value.to_owned()),
            Self::Hstore | Self::NewerTsvector | Self::Tsvector | Self::Tsquery => None,
            Self::Vector => Some(Vector::parse(value).ok()?.key()),
            Self::Range(subtype) => Some(Range::parse(subtype, value, Zone::UTC).ok()?.key()),
        }
    }

    fn invalid(self, text: &str) -> SqlError {
        let message = format!("invalid input syntax for type {}: \"{text:.80}\"", self.name());
        SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message)
    }
}

fn mac_address(text: &str) -> Option<String> {
    let digits = text.trim_matches(is_space).replace([':', '-', '.'], "").to_ascii_lowercase();
    let is_valid = digits.len() == MAC_DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_valid.then(|| Vec::from_iter((0..MAC_DIGITS).step_by(2).map(|at| &digits[at..at + 2])).join(":"))
}
