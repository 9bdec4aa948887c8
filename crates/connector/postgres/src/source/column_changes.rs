//! Remembers the columns of each table that the PostgreSQL source captures, and decides after which migrations its
//! earlier records are wrong. The source then copies the table again, and corrects its topic.
//!
//! `ALTER TABLE` can change every row, but the change stream contains none of them. Records are read by the numbers of
//! their columns, so they remain right if a column is renamed or dropped, or added with one value for all rows. After
//! `ALTER price TYPE int USING price * 100` they are wrong, and only a new file and an altered column show that.
//!
//! [`CatalogTable`] (`catalog.rs`) is a table as the catalog of PostgreSQL shows it. Its `read_at` is the end of the
//! WAL at that reading. A *file* is the `relfilenode` of a table, a partition or a child, and changes when that is
//! rewritten or truncated. `altered_by` is the `xmin` of a row in the catalog, so it changes with each statement that
//! alters the table or the column.

use std::collections::{BTreeMap, BTreeSet};

use daybook_connector_statements::source::ComparisonReason;
use daybook_database::fingerprint;
use serde::{Deserialize, Serialize};

use crate::source::catalog::{Attribute, AttributeKind, CatalogColumn, CatalogTable};

const TEXT: u32 = 25;
const VARCHAR: u32 = 1043;

/// A table as the catalog last showed it. That can be ahead of the change stream, so each fact has a WAL position, in a
/// field whose name ends with `_before`. The fact holds for all changes of the transactions that commit after that
/// position, because `ALTER TABLE` waits for writers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownTable {
    /// All that it ever had, in the order of their numbers.
    pub columns: Vec<KnownColumn>,
    /// The position for the definition as a whole.
    pub altered_before: u64,
    /// The transaction that last changed its row in `pg_class`.
    altered_by: u32,
    /// The number of each key column, with its name in the keys of records. A rename does not change that name.
    pub key: BTreeMap<u32, String>,
    key_constraint: u32,
    /// The position for the primary key; 0 if it was never replaced.
    pub key_added_before: u64,
    /// See [`CatalogTable::member_files`].
    files: BTreeMap<u32, u32>,
    /// The highest oid of an enum label. Labels that are added later change no row.
    last_label: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownColumn {
    #[serde(rename = "i")]
    pub number: u32,
    /// For a dropped column, the last name that the source saw.
    #[serde(rename = "n")]
    pub name: String,
    #[serde(rename = "k")]
    pub kind: AttributeKind,
    #[serde(rename = "t")]
    pub type_oid: u32,
    #[serde(rename = "l")]
    pub length: i16,
    #[serde(rename = "x")]
    altered_by: u32,
    /// The position at which the source first saw the column.
    #[serde(rename = "a")]
    pub added_before: u64,
    /// The position at which it first saw the column as it is now.
    #[serde(rename = "s")]
    pub altered_before: u64,
    /// The fingerprint of the enum labels and composite fields in its type.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    type_parts: Option<u32>,
    /// Its value in the rows from before it was added. The catalog forgets that when the table is rewritten.
    #[serde(rename = "m", default, skip_serializing_if = "Option::is_none")]
    pub missing_value: Option<String>,
    /// Whether it is published, masked or omitted, as the number of its `Treatment`. `None` until the next check of all
    /// tables.
    #[serde(rename = "h", default, skip_serializing_if = "Option::is_none")]
    pub treatment: Option<u8>,
}

impl KnownTable {
    /// A table that the source sees for the first time.
    pub fn of(table: &CatalogTable) -> Self {
        Self { key_added_before: 0, ..Self::default().updated(table) }
    }

    pub fn column(&self, number: u32) -> Option<&KnownColumn> {
        self.columns.get(number.checked_sub(1)? as usize)
    }

    pub fn number_of(&self, name: &str) -> Option<u32> {
        let mut present = self.columns.iter().filter(|column| column.kind == AttributeKind::Plain);
        present.find(|column| column.name == name).map(|column| column.number)
    }

    /// Takes a later state of the catalog. Also returns why earlier records no longer describe the rows.
    pub fn follow(&self, table: &CatalogTable, skips_truncate: bool) -> (Self, Option<ComparisonReason>) {
        let mut next = self.updated(table);
        // A new partition or child has its oid as the number of its first file.
        let is_rewritten = next.files.iter().any(|(oid, file)| self.files.get(oid).unwrap_or(oid) != file);

        let mut changed = BTreeSet::new();
        for column in &mut next.columns {
            let before = self.column(column.number);
            // A rewrite alone (VACUUM FULL) changes no value, and neither does an altered column alone (SET NOT NULL).
            let mut has_new_values = is_rewritten && before.is_none_or(|before| before.altered_by != column.altered_by);
            let is_virtual = table.generated_column(column.number).is_some_and(|generated| generated.is_virtual);
            match (before, table.column(column.number)) {
                (Some(before), Some(now)) => {
                    has_new_values |= before.kind != column.kind
                        || !have_same_text(before.type_oid, now.type_oid)
                        || before.type_parts != type_parts(now, self.last_label)
                        || (is_virtual && before.altered_by != column.altered_by);
                }
                (None, Some(now)) => {
                    let values = self.missing_values(table, now);
                    has_new_values |= values.len() > 1 || is_virtual || table.merged_columns.contains(&now.name);
                    column.missing_value = values.into_iter().next().flatten().filter(|_| !has_new_values).cloned();
                }
                (_, None) => {}
            }
            changed.extend(has_new_values.then_some(column.number));
        }

        // The stream omits the truncation of a partition, and the catalog does not distinguish it from a rewrite.
        let has_lost_rows =
            |(oid, file): (&u32, &u32)| next.files.get(oid).is_none_or(|now| now != file && !skips_truncate);
        // If a key has another value, its old row must be deleted. With `skip = 'truncate'`, a comparison for the
        // reason `Columns` keeps the rows that only the topic has, so this needs the stronger reason `Replaced`.
        let can_move_rows = next.key.keys().any(|number| changed.contains(number));
        let reason = if next.key != self.key || can_move_rows && (skips_truncate || table.is_partitioned) {
            Some(ComparisonReason::Replaced)
        } else if table.is_partitioned && self.files.iter().any(has_lost_rows) {
            Some(ComparisonReason::Partitions)
        } else {
            (!changed.is_empty()).then_some(ComparisonReason::Columns)
        };
        (next, reason)
    }

    fn updated(&self, table: &CatalogTable) -> Self {
        let parts = table.columns.iter().flat_map(|column| &column.type_parts);
        let last_label = parts.map(|(oid, _)| *oid).max().unwrap_or_default();
        let mut columns = KnownColumn::list(&table.attributes, &self.columns, table.read_at);
        for column in &mut columns {
            column.type_parts = table.column(column.number).and_then(|now| type_parts(now, last_label));
        }

        let key = BTreeMap::from_iter(table.key().iter().map(|column| (column.number, column.name.clone())));
        let has_same_constraint = table.key_constraint == self.key_constraint;
        let is_unaltered = has_same_constraint && table.altered_by == self.altered_by && columns == self.columns;
        Self {
            columns,
            altered_before: if is_unaltered { self.altered_before } else { table.read_at },
            altered_by: table.altered_by,
            key: if key.keys().eq(self.key.keys()) { self.key.clone() } else { key },
            key_constraint: table.key_constraint,
            key_added_before: if has_same_constraint { self.key_added_before } else { table.read_at },
            files: table.member_files(),
            last_label,
        }
    }

    /// The different values that a new column has in older rows. Each partition or child stores its own.
    fn missing_values<'t>(&self, table: &'t CatalogTable, column: &CatalogColumn) -> BTreeSet<Option<&'t String>> {
        let of_member = |oid: u32| {
            let value = table.missing_values.get(&(oid, column.name.clone()));
            // A partition that was created after the column has no older rows.
            (value.is_some() || self.files.contains_key(&oid)).then_some(value)
        };
        table.member_files().into_keys().filter_map(of_member).collect()
    }
}

impl KnownColumn {
    /// The columns of a catalog that was read before the position `read_at`, with what is still true of the `earlier` ones.
    pub fn list(attributes: &[Attribute], earlier: &[Self], read_at: u64) -> Vec<Self> {
        let column = |(index, now): (usize, &Attribute)| {
            let before = earlier.get(index);
            let unaltered = before.filter(|before| before.altered_by == now.altered_by);
            let dropped = before.filter(|_| now.kind == AttributeKind::Dropped);
            let of_same_type = before.filter(|before| have_same_text(before.type_oid, now.type_oid));
            Self {
                number: now.number,
                name: dropped.map_or(&now.name, |before| &before.name).clone(),
                kind: now.kind,
                type_oid: now.type_oid,
                length: now.length,
                altered_by: now.altered_by,
                added_before: before.map_or(read_at, |before| before.added_before),
                altered_before: unaltered.map_or(read_at, |before| before.altered_before),
                type_parts: None,
                missing_value: of_same_type.and_then(|before| before.missing_value.clone()),
                treatment: before.and_then(|before| before.treatment),
            }
        };
        attributes.iter().enumerate().map(column).collect()
    }
}

/// Whether a value keeps its text if its column changes between these types without a rewrite.
pub(crate) fn have_same_text(before: u32, after: u32) -> bool {
    before == after || [before, after].iter().all(|oid| [TEXT, VARCHAR].contains(oid))
}

fn type_parts(column: &CatalogColumn, last_label: u32) -> Option<u32> {
    let parts = column.type_parts.iter().filter(|(oid, _)| *oid <= last_label);
    let parts = Vec::from_iter(parts.map(|(_, part)| part.as_str()));
    (!parts.is_empty()).then(|| fingerprint(&parts.join("\0")))
}
