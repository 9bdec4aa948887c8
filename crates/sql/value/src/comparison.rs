//! [`Comparison`] describes the types of other databases that Daybook stores as text, but that do not compare as text.
//! For example, `citext` ignores case, an enum sorts by the order of its labels, and `money` by its amount.
//!
//! A column declares its comparison with `COMPARED AS`, and its Arrow field carries it as metadata. The planner then
//! compares the [`Comparison::key`] of each value instead of its text, or refuses the query if the type has no known
//! order.

use std::borrow::Cow;

use arrow::datatypes::Field;

use crate::{CapturedType, Collation, EnumType};

/// The field metadata key that holds a [`Comparison`]. On an array it describes the elements.
pub const COMPARISON_KEY: &str = "compared_as";
/// Separates the parts of an encoded comparison. No SQL text contains this character.
const SEPARATOR: &str = "\0";
/// Values of these types can be equal although their texts differ. For example, two boxes are equal if their areas are.
const WITH_OTHER_EQUALITY: [&str; 5] = ["box", "circle", "line", "nummultirange", "path"];

/// How the texts of a column are compared, as its clause `COMPARED AS` declares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// As `char(n)`: trailing spaces are ignored.
    Char,
    /// As `citext`: the texts are compared in lower case.
    Citext,
    /// By the amount of a text such as `-$1,234.50`.
    Money,
    /// In the order of the labels.
    Enum(EnumType),
    /// As the value that the text stands for.
    Typed(CapturedType),
    /// The named type has an unknown order. Its values are equal if their texts are.
    Unordered(String),
    /// The named type cannot be compared.
    Opaque(String),
    /// By a collation of MySQL.
    Collated(Collation),
    /// MySQL's enum: only `ORDER BY` uses the position among the labels. It is refused if they are unknown, and so empty.
    CollatedEnum(Collation, Vec<String>),
}

impl Comparison {
    pub fn of_field(field: &Field) -> Option<Self> {
        Self::decode(field.metadata().get(COMPARISON_KEY)?)
    }

    /// What `UNORDERED 'name'` declares. Stored definitions name the types of text search in this way.
    pub fn unordered(name: &str) -> Self {
        let known = CapturedType::named(name).filter(|kind| kind.is_of_search());
        known.map_or_else(|| Self::Unordered(name.to_owned()), Self::Typed)
    }

    pub fn encode(&self) -> String {
        match self {
            Self::Typed(kind) if kind.is_of_search() => ["unordered", kind.name()].join(SEPARATOR),
            Self::Char | Self::Citext | Self::Money | Self::Typed(_) => self.name().to_owned(),
            Self::Enum(kind) => ["enum", &kind.encode()].join(SEPARATOR),
            Self::Unordered(name) => ["unordered", name].join(SEPARATOR),
            Self::Opaque(name) => ["opaque", name].join(SEPARATOR),
            Self::Collated(collation) => ["collated", collation.name()].join(SEPARATOR),
            Self::CollatedEnum(collation, labels) => {
                let parts = ["collated enum", collation.name()].into_iter().chain(labels.iter().map(String::as_str));
                Vec::from_iter(parts).join(SEPARATOR)
            }
        }
    }

    pub fn decode(text: &str) -> Option<Self> {
        match text.split_once(SEPARATOR) {
            Some(("enum", rest)) => EnumType::decode(rest).map(Self::Enum),
            Some(("unordered", name)) => Some(Self::unordered(name)),
            Some(("opaque", name)) => Some(Self::Opaque(name.to_owned())),
            Some(("collated", name)) => Collation::named(name).map(Self::Collated),
            Some(("collated enum", rest)) => {
                let mut parts = rest.split(SEPARATOR);
                Some(Self::CollatedEnum(Collation::named(parts.next()?)?, parts.map(str::to_owned).collect()))
            }
            _ => {
                let plain = [Self::Char, Self::Citext, Self::Money].into_iter().find(|plain| plain.name() == text);
                plain.or_else(|| CapturedType::named(text).map(Self::Typed))
            }
        }
    }

    /// What follows `COMPARED AS` in a table that no source captures. Its enum has only labels, and so follows no database.
    pub fn clause(&self) -> String {
        let string = |text: &str| format!("'{}'", text.replace('\'', "''"));
        let list = |labels: &[String]| Vec::from_iter(labels.iter().map(|label| string(label))).join(", ");
        match self {
            Self::Char => "CHAR".to_owned(),
            Self::Typed(kind) if kind.is_of_search() => format!("UNORDERED {}", string(kind.name())),
            Self::Citext | Self::Money | Self::Typed(_) => self.name().to_uppercase(),
            Self::Enum(kind) if kind.labels.is_empty() => "UNORDERED 'enum'".to_owned(),
            Self::Enum(kind) => format!("ENUM ({})", list(&kind.labels)),
            Self::Unordered(name) => format!("UNORDERED {}", string(name)),
            Self::Opaque(name) => format!("OPAQUE {}", string(name)),
            Self::Collated(collation) => format!("COLLATION '{}'", collation.name()),
            Self::CollatedEnum(collation, labels) if labels.is_empty() => {
                format!("COLLATION '{}' UNORDERED", collation.name())
            }
            Self::CollatedEnum(collation, labels) => {
                format!("COLLATION '{}' ENUM ({})", collation.name(), list(labels))
            }
        }
    }

    /// The type's name in messages.
    pub fn name(&self) -> &str {
        match self {
            Self::Char => "char(n)",
            Self::Citext => "citext",
            Self::Money => "money",
            Self::Enum(_) => "enum",
            Self::Typed(kind) => kind.name(),
            Self::Unordered(name) | Self::Opaque(name) => name,
            Self::Collated(collation) | Self::CollatedEnum(collation, _) => collation.name(),
        }
    }

    pub fn collation(&self) -> Option<Collation> {
        match self {
            Self::Collated(collation) | Self::CollatedEnum(collation, _) => Some(*collation),
            _ => None,
        }
    }

    /// The comparison that `ORDER BY` uses.
    #[must_use]
    pub fn for_sorting(self) -> Self {
        match self {
            Self::CollatedEnum(_, labels) if labels.is_empty() => Self::Unordered("enum".to_owned()),
            // Outside strict mode, MySQL stores an invalid value as an empty text, which is sorted first.
            Self::CollatedEnum(_, mut labels) => {
                if !labels.contains(&String::new()) {
                    labels.insert(0, String::new());
                }
                Self::Enum(EnumType::unnamed(labels))
            }
            other => other,
        }
    }

    /// Whether values are equal exactly if their texts are.
    pub fn is_equal_as_text(&self) -> bool {
        match self {
            Self::Enum(_) => true,
            Self::Unordered(name) => !WITH_OTHER_EQUALITY.contains(&name.as_str()),
            Self::Typed(kind) => kind.is_equal_as_text(),
            _ => false,
        }
    }

    /// Whether its database converts a value to `text` without a cast, so that the functions of text accept it.
    pub fn is_text(&self) -> bool {
        !matches!(self, Self::Money | Self::Enum(_) | Self::Typed(_) | Self::Unordered(_))
    }

    /// Whether the type can have an operator `||` that does not join texts.
    pub fn may_have_concatenation(&self) -> bool {
        match self {
            Self::Unordered(name) => name != "enum",
            Self::Typed(kind) => kind.is_of_search() || matches!(kind, CapturedType::Hstore | CapturedType::Vector),
            _ => false,
        }
    }

    /// Whether both describe one type. One of them can lack the labels of an enum.
    pub fn is_like(&self, other: &Self) -> bool {
        self == other || matches!((self, other), (Self::Enum(own), Self::Enum(other)) if own.is_like(other))
    }

    /// Whether it has no [`Self::key`].
    pub fn is_unordered(&self) -> bool {
        match self {
            Self::Enum(kind) => kind.name.is_none() && kind.labels.is_empty(),
            Self::Typed(kind) => kind.is_of_search() || *kind == CapturedType::Hstore,
            other => matches!(other, Self::Unordered(_) | Self::Opaque(_)),
        }
    }

    /// A text that compares as `value` does. `None` if the type has no such value, or no order.
    pub fn key<'v>(&self, value: &'v str) -> Option<Cow<'v, str>> {
        Some(match self {
            Self::Char => value.trim_end_matches(' ').into(),
            // Each character becomes one character, whatever its neighbors are.
            Self::Citext => value.chars().filter_map(|char| char.to_lowercase().next()).collect(),
            Self::Money => format!("{:020}", cents(value)?.abs_diff(i64::MIN)).into(),
            Self::Enum(kind) => format!("{:010}", kind.rank(value)?).into(),
            Self::Typed(kind) => kind.key(value)?.into(),
            Self::Collated(collation) | Self::CollatedEnum(collation, _) => collation.key(value).into(),
            Self::Unordered(_) | Self::Opaque(_) => return None,
        })
    }
}

/// Converts the text of an amount of money to the syntax of `numeric`.
pub fn money_digits(text: &str) -> String {
    text.trim_ascii().replace(['$', ','], "")
}

/// Rounds half away from zero.
fn cents(text: &str) -> Option<i64> {
    let digits = money_digits(text);
    let (whole, fraction) = digits.split_once('.').unwrap_or((&digits, ""));
    if !fraction.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }

    let mills: i128 = format!("{whole}{fraction:0<3.3}").parse().ok()?;
    (mills.checked_add(5 * mills.signum())? / 10).try_into().ok()
}
