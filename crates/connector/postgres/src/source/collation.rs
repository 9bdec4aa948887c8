//! Finds the collation of each captured PostgreSQL column, and its equivalent in Daybook.
//!
//! Most databases sort text by a locale such as `en_US`, and not by bytes. The SQL table of the source gets the same
//! collation, so that `ORDER BY name` returns the same order. If Daybook does not implement a collation, the source
//! warns.
//!
//! [`CatalogColumn`] (`catalog.rs`) is a column as the catalog shows it. Its `locale` is the result of
//! [`LOCALE_OF_ATTRIBUTE`]. It `is_nondeterministic` if its collation takes different texts as equal, and then gets no
//! collation here. In the query, the oid 0 means no collation, and 100 the default of the database.

use daybook_connector_statements::source::{DatabaseSource, KnownDifference};
use daybook_value::Locale;

use crate::source::CaptureError;
use crate::source::catalog::{CatalogColumn, CatalogTable};
use crate::source::connection::Connection;

/// An expression for the collation of the attribute `a`, in the form that [`Locale::named`] reads. A type without a
/// collation, such as `jsonb`, gets that of the database, because the texts that are made of its values have it.
///
/// The result is NULL for a database that sorts by bytes. The name of its locale does not show that: with the C library
/// musl, `en_US` does so too. The columns of the catalogs differ between versions, so their rows are read as JSON.
pub(crate) const LOCALE_OF_ATTRIBUTE: &str = "CASE
  WHEN a.attcollation NOT IN (0, 100) THEN
    (SELECT CASE co ->> 'collprovider'
              WHEN 'i' THEN concat(coalesce(co ->> 'colllocale', co ->> 'colliculocale', co ->> 'collcollate'),
                                   CASE WHEN co ->> 'collicurules' <> '' THEN '@rules' END, '-x-icu')
              WHEN 'c' THEN co ->> 'collcollate' ELSE 'C' END
     FROM (SELECT to_jsonb(own) AS co FROM pg_catalog.pg_collation own WHERE own.oid = a.attcollation) AS found)
  WHEN 'a'::text < 'B' THEN
    (SELECT CASE db ->> 'datlocprovider'
              WHEN 'i' THEN concat(coalesce(db ->> 'datlocale', db ->> 'daticulocale'),
                                   CASE WHEN db ->> 'daticurules' <> '' THEN '@rules' END, '-x-icu')
              ELSE db ->> 'datcollate' END
     FROM (SELECT to_jsonb(own) AS db FROM pg_catalog.pg_database own WHERE own.datname = current_database()) AS found)
  END";

/// The name that the default collation of the database gets in Daybook. `None` if it sorts by bytes.
pub(crate) fn of_database(connection: &mut Connection) -> Result<Option<String>, CaptureError> {
    let name = connection.value(&format!("SELECT {LOCALE_OF_ATTRIBUTE} FROM (SELECT 0 AS attcollation) AS a"))?;
    Ok(name.map(|name| Locale::nearest(&name).name().to_owned()))
}

impl CatalogColumn {
    /// The name of the collation that the column gets in Daybook, where it has `sql_type`.
    pub fn sql_collation(&self, sql_type: &str) -> Option<String> {
        let has_text = sql_type.starts_with("TEXT") || sql_type.starts_with("JSON");
        let name = self.locale.as_deref().filter(|_| has_text && !self.is_nondeterministic)?;
        Some(Locale::nearest(name).name().to_owned())
    }

    fn unknown_locale(&self) -> Option<&str> {
        self.locale.as_deref().filter(|name| Locale::named(name).is_none() && !self.is_nondeterministic)
    }
}

/// The topics of the tables that have a collation which Daybook does not implement, and one warning for each such collation.
pub(crate) fn differences<'t>(
    source: &DatabaseSource,
    tables: impl Iterator<Item = &'t CatalogTable>,
) -> (Vec<(String, KnownDifference)>, Vec<String>) {
    let mut topics = Vec::new();
    let mut names = std::collections::BTreeSet::new();
    for table in tables {
        let unknown = Vec::from_iter(table.columns.iter().filter_map(CatalogColumn::unknown_locale));
        if !unknown.is_empty() {
            topics.push((source.topic_of(&table.name), KnownDifference::Collation));
        }
        names.extend(unknown);
    }

    let warning = |name: &str| {
        format!(
            "the collation \"{name}\" is not implemented, so its text is sorted as with \"{}\"; ORDER BY, ranges, min and \
             max can differ from the database for the letters that the two sort differently",
            Locale::nearest(name).name()
        )
    };
    (topics, names.into_iter().map(warning).collect())
}
