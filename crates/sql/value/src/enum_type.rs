//! Describes an enum type of a *captured* database, whose tables a source copies into Daybook. It has a name, and
//! labels in an order.
//!
//! The values of such a column are stored as the texts of their labels. But they must sort as in the database, where
//! `'low' < 'high'` can hold. So the planner compares the *rank* of each label, which it gets from [`EnumType`].

/// Separates the parts of an encoded enum. No SQL text contains this character.
const SEPARATOR: &str = "\0";

/// The name of a captured enum.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EnumName {
    /// The name of the source, because two databases can have different enums with one name. It is the name with which
    /// the source was created, so a rename does not change it.
    pub source: String,
    pub schema: String,
    pub name: String,
}

/// An enum, as far as a plan knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EnumType {
    /// `None` unless a PostgreSQL source has captured it.
    pub name: Option<EnumName>,
    /// The labels in their order. This is empty in the columns of a materialized view, which has only the name of the
    /// enum.
    pub labels: Vec<String>,
    /// For each label, a number that sorts like it, and that does not change when labels are added. Only keys that a view
    /// stores need that. Otherwise this is empty, and the key of a label is its position.
    pub ranks: Vec<u32>,
}

/// The present order of a captured enum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnumOrder {
    /// The enum, with its labels and their ranks.
    pub kind: EnumType,
    /// It changes when a label gets another rank. Keys that were stored for another version are invalid.
    pub version: u32,
}

impl EnumType {
    pub fn unnamed(labels: Vec<String>) -> Self {
        Self { labels, ..Self::default() }
    }

    #[must_use]
    pub fn without_labels(&self) -> Self {
        Self { name: self.name.clone(), ..Self::default() }
    }

    #[must_use]
    pub fn without_ranks(self) -> Self {
        Self { ranks: Vec::new(), ..self }
    }

    /// Whether the values of both have one order.
    pub fn is_like(&self, other: &Self) -> bool {
        (self.name.is_some() && self.name == other.name) || (!self.labels.is_empty() && self.labels == other.labels)
    }

    /// `None` if it does not have the label.
    pub fn rank(&self, label: &str) -> Option<u32> {
        let position = self.labels.iter().position(|own| own == label)?;
        Some(self.ranks.get(position).copied().unwrap_or(position as u32))
    }

    pub(crate) fn encode(&self) -> String {
        let name = self.name.as_ref().map_or([""; 3], |name| [&*name.source, &*name.schema, &*name.name]);
        let ranks = Vec::from_iter(self.ranks.iter().map(u32::to_string)).join(",");
        let parts = name.into_iter().chain([ranks.as_str()]).chain(self.labels.iter().map(String::as_str));
        Vec::from_iter(parts).join(SEPARATOR)
    }

    pub(crate) fn decode(text: &str) -> Option<Self> {
        let mut parts = text.split(SEPARATOR).map(str::to_owned);
        let name = EnumName { source: parts.next()?, schema: parts.next()?, name: parts.next()? };
        let ranks = parts.next()?;
        let ranks = ranks.split_terminator(',').map(|rank| rank.parse::<u32>().ok()).collect::<Option<Vec<_>>>()?;
        Some(Self { name: Some(name).filter(|name| !name.name.is_empty()), labels: parts.collect(), ranks })
    }
}
