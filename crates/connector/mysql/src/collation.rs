//! Chooses how Daybook's queries compare the text of a captured MySQL column.
//!
//! With MySQL's default collation, `'a' = 'A'` is true, and a query of the captured table should give the same answer.
//! So the SQL type of the column names the equivalent collation of Daybook. If there is none, the source takes the
//! nearest one, and warns. Enums get their labels in the same way.
//!
//! [`Catalog`] and [`CatalogColumn`] (`table_definitions.rs`) have what `information_schema` shows. `declared` is the
//! type of a column as MySQL writes it, such as `enum('a','b')`. `COMPARED AS` is the clause of Daybook's SQL that says
//! how a text is compared, and `UNORDERED` means that Daybook does not know the order of its values.

use daybook_connector_statements::source::{DatabaseSource, TableName};
use daybook_value::Collation;

use crate::table_definitions::{Catalog, CatalogColumn};
use crate::types_and_values::ColumnType;

/// The collations of these character sets have the same weights as those of `utf8mb4`.
const UNICODE_SUBSETS: [&str; 8] = ["ascii", "ucs2", "utf16", "utf16le", "utf32", "utf8", "utf8mb3", "utf8mb4"];

/// The collation that stands for one of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChosenCollation {
    /// `None` compares the bytes.
    pub collation: Option<Collation>,
    /// Otherwise it is only the nearest one that is known.
    pub is_exact: bool,
}

impl ChosenCollation {
    /// Chooses the collation that equals MySQL's collation `name`, or else the most similar one. `name` is empty for a
    /// column that is not text.
    pub fn of(name: &str) -> Self {
        let (charset, rules) = name.split_once('_').unwrap_or_default();
        let is_unicode = UNICODE_SUBSETS.contains(&charset);
        if rules.is_empty() || (is_unicode && matches!(rules, "0900_bin" | "nopad_bin")) {
            return Self { collation: None, is_exact: true };
        }
        if let Some(known) = Collation::named(&if is_unicode { format!("utf8mb4_{rules}") } else { name.to_owned() }) {
            return Self { collation: Some(known), is_exact: true };
        }

        let nearest = match rules.ends_with("_ci") {
            true if rules.contains("0900") => "utf8mb4_0900_ai_ci",
            true if rules.contains("uca1400") => "utf8mb4_uca1400_ai_ci",
            true => "utf8mb4_general_ci",
            false => "utf8mb4_bin",
        };
        Self { collation: Collation::named(nearest), is_exact: false }
    }
}

impl Catalog {
    /// The tables with a captured column that queries do not compare as the server does, each with a warning.
    pub fn collation_warnings<'a>(
        &'a self,
        source: &'a DatabaseSource,
    ) -> impl Iterator<Item = (&'a TableName, String)> {
        self.tables.iter().filter(move |(name, _)| source.takes(name)).filter_map(move |(name, table)| {
            let mut inexact = table.columns.iter().filter(|column| !column.is_compared_exactly());
            let column = inexact.find(|column| table.is_published(source, &column.name))?;
            let remedy = format!("convert it to one of {}", Vec::from_iter(Collation::names()).join(", "));
            let collation = &column.collation;
            let column = &column.name;
            Some((name, format!("queries do not compare {name}.{column} by its collation {collation}: {remedy}")))
        })
    }
}

impl CatalogColumn {
    /// Returns the type of the column in Daybook's SQL, including how its text is compared.
    pub fn sql_type(&self) -> String {
        let plain = self.column_type.sql();
        if matches!(self.column_type, ColumnType::Inet4 | ColumnType::Inet6) {
            return format!("{plain} COMPARED AS UNORDERED '{}'", self.declared);
        }
        if plain != "TEXT" {
            return plain;
        }

        let order = match self.labels() {
            None => String::new(),
            // A set is sorted by the bits of its members, and a definition cannot contain NUL.
            Some(labels) if self.declared.starts_with("set") || labels.iter().any(|label| label.contains('\0')) => {
                " UNORDERED".to_owned()
            }
            Some(labels) => {
                let quoted = Vec::from_iter(labels.iter().map(|label| format!("'{}'", label.replace('\'', "''"))));
                format!(" ENUM ({})", quoted.join(", "))
            }
        };
        match ChosenCollation::of(&self.collation).collation {
            Some(collation) => format!("{plain} COMPARED AS COLLATION '{}'{order}", collation.name()),
            None if order.is_empty() => plain,
            None => format!("{plain} COMPARED AS COLLATION 'utf8mb4_bin'{order}"),
        }
    }

    /// Whether queries compare its values as the server does.
    pub fn is_compared_exactly(&self) -> bool {
        ChosenCollation::of(&self.collation).is_exact
    }

    /// Returns the labels of an enum or a set, from a declaration such as `enum('a','it''s')`.
    pub fn labels(&self) -> Option<Vec<String>> {
        let list = self.declared.strip_prefix("enum(").or_else(|| self.declared.strip_prefix("set("))?;
        let mut characters = list.chars().peekable();

        let mut labels = Vec::new();
        while characters.any(|character| character == '\'') {
            let mut label = String::new();
            while let Some(character) = characters.next() {
                label.push(match character {
                    '\'' if characters.next_if_eq(&'\'').is_none() => break,
                    '\\' => match characters.next()? {
                        'n' => '\n',
                        'r' => '\r',
                        '0' => '\0',
                        other => other,
                    },
                    other => other,
                });
            }
            labels.push(label);
        }
        Some(labels)
    }
}
