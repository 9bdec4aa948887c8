//! Lets the PostgreSQL source use a unique index as the key of a table that has no primary key. Its records then have
//! keys, so its topic can be compacted, and it can be copied in chunks.
//!
//! PostgreSQL logs the columns of such an index only under `REPLICA IDENTITY FULL`, so only then can they be the key. If the
//! index is replaced or dropped, the source treats that like the same change of a primary key.
//!
//! Invariant: such a key has no masked or omitted column, because the records publish every column of their key.
//!
//! [`CatalogTable`] (`catalog.rs`) is a table as the catalog of PostgreSQL shows it. Its `unique_columns` are the
//! numbers of the columns of that index, and they count as the key only once `allows_unique_key` is set. The
//! *treatment* of a column is to publish, mask or omit it. It depends on the *lineage* of the source, which makes masks
//! follow renamed columns.

use daybook_connector_statements::source::{DatabaseSource, Treatment};

use crate::source::catalog::CatalogTable;
use crate::source::table::treatments;

/// An SQL expression for a column of `pg_index i`, in the index that can be the key of the table `oid`.
///
/// A copy reads chunks in the default order of the key's columns, so the index must have that order and its equality. With
/// partitions or children, the identity or the index of one table says nothing about all rows. Of several indexes, the one
/// with the oldest columns is chosen, because that choice survives `REINDEX`, a restore and new columns.
pub(crate) fn of_unique_index(column: &str, oid: &str) -> String {
    format!(
        "(SELECT {column} FROM pg_catalog.pg_index i
          WHERE i.indrelid = {oid} AND i.indisunique AND i.indimmediate AND i.indisvalid
            AND i.indpred IS NULL AND i.indexprs IS NULL
            AND NOT EXISTS (SELECT FROM pg_catalog.pg_index p WHERE p.indrelid = i.indrelid AND p.indisprimary)
            AND NOT EXISTS (SELECT FROM pg_catalog.pg_class t WHERE t.oid = i.indrelid AND t.relkind <> 'r')
            AND NOT EXISTS (SELECT FROM pg_catalog.pg_inherits h WHERE h.inhrelid = i.indrelid OR h.inhparent = i.indrelid)
            AND NOT EXISTS (
              SELECT FROM generate_series(0, i.indnkeyatts - 1) place
              JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[place]
              JOIN pg_catalog.pg_opclass used ON used.oid = i.indclass[place]
              WHERE NOT a.attnotnull OR a.attgenerated <> '' OR i.indoption[place] <> 0
                 OR i.indcollation[place] <> a.attcollation OR NOT used.opcdefault
                 OR EXISTS (SELECT FROM pg_catalog.pg_opclass own
                            WHERE own.opcmethod = used.opcmethod AND own.opcdefault AND own.opcintype = a.atttypid
                              AND own.oid <> used.oid))
          ORDER BY (i.indkey::int2[])[0:i.indnkeyatts - 1], i.indexrelid LIMIT 1)"
    )
}

/// An SQL expression for [`CatalogTable::key_constraint`].
pub(crate) fn key_constraint(oid: &str) -> String {
    format!(
        "coalesce((SELECT k.oid FROM pg_catalog.pg_constraint k WHERE k.conrelid = {oid} AND k.contype = 'p'), {}, 0)",
        of_unique_index("i.indexrelid", oid)
    )
}

impl CatalogTable {
    /// Allows the unique index as the key, if the source publishes its columns. `source` must have the present lineage.
    pub fn allow_unique_key(&mut self, source: &DatabaseSource) {
        if self.unique_columns.is_empty() || self.allows_unique_key {
            return;
        }

        let treatments = treatments(source, self);
        let is_usable = |number: &u32| {
            let is_required = self.column(*number).is_some_and(|column| column.is_required);
            is_required && treatments.get(number) == Some(&Treatment::Publish)
        };
        self.allows_unique_key = self.unique_columns.iter().all(is_usable);
    }

    /// The position of a column in the key that the unique index gives, starting at 1.
    pub fn position_in_unique_key(&self, number: u32) -> Option<u32> {
        let position = self.unique_columns.iter().position(|unique| *unique == number)?;
        self.allows_unique_key.then_some(position as u32 + 1)
    }
}
