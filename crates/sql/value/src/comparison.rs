//! Types of other databases that are stored as text, but do not compare as text (decision 113).

use std::borrow::Cow;

use arrow::datatypes::Field;

use crate::Collation;

/// The field metadata key that holds a [`Comparison`]. On an array it describes the elements.
pub const COMPARISON_KEY: &str = "compared_as";
/// No SQL text contains it.
const SEPARATOR: &str = "\0";

/// How the texts of a column are compared, as its clause `COMPARED AS` declares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// Without trailing spaces.
    Char,
    /// In lower case.
    Citext,
    /// By the amount of a text such as `-$1,234.50`.
    Money,
    /// Ordered by the position among these labels.
    Enum(Vec<String>),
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

    pub fn encode(&self) -> String {
        match self {
            Self::Char | Self::Citext | Self::Money => self.name().to_owned(),
            Self::Enum(labels) => ["enum", &labels.join(SEPARATOR)].join(SEPARATOR),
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
            Some(("enum", labels)) => Some(Self::Enum(labels.split(SEPARATOR).map(str::to_owned).collect())),
            Some(("unordered", name)) => Some(Self::Unordered(name.to_owned())),
            Some(("opaque", name)) => Some(Self::Opaque(name.to_owned())),
            Some(("collated", name)) => Collation::named(name).map(Self::Collated),
            Some(("collated enum", rest)) => {
                let mut parts = rest.split(SEPARATOR);
                Some(Self::CollatedEnum(Collation::named(parts.next()?)?, parts.map(str::to_owned).collect()))
            }
            _ => [Self::Char, Self::Citext, Self::Money].into_iter().find(|plain| plain.name() == text),
        }
    }

    /// The type's name in messages.
    pub fn name(&self) -> &str {
        match self {
            Self::Char => "char(n)",
            Self::Citext => "citext",
            Self::Money => "money",
            Self::Enum(_) => "enum",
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
                Self::Enum(labels)
            }
            other => other,
        }
    }

    /// Whether values are equal exactly if their texts are.
    pub fn is_equal_as_text(&self) -> bool {
        matches!(self, Self::Enum(_) | Self::Unordered(_))
    }

    /// A text that compares as `value` does. `None` if the type has no such value, or no order.
    pub fn key<'v>(&self, value: &'v str) -> Option<Cow<'v, str>> {
        Some(match self {
            Self::Char => value.trim_end_matches(' ').into(),
            // Each character becomes one character, whatever its neighbors are.
            Self::Citext => value.chars().filter_map(|char| char.to_lowercase().next()).collect(),
            Self::Money => format!("{:020}", cents(value)?.abs_diff(i64::MIN)).into(),
            Self::Enum(labels) => format!("{:010}", labels.iter().position(|label| label == value)?).into(),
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
