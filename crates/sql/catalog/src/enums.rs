//! Finds the enum types of the databases that sources capture, with the order of their labels. The planner needs them
//! for casts such as `'paid'::status`, and for sorting. Daybook has no `CREATE TYPE`, so an enum is known only from the
//! captured columns that use it.
//!
//! `SqlCatalog` (in `catalog.rs`) has all SQL definitions at one moment, each as a parsed `CatalogItem`. `captured`
//! returns what a table knows about the upstream table that a source copies into it. It `is_missing` if the source no
//! longer does so. A *label* is a value of an enum, and its *rank* is the number by which it sorts. The `version` of a
//! column counts how often one of its ranks has changed.

use std::collections::BTreeMap;

use daybook_handle::DefinitionKind;
use daybook_value::{Comparison, EnumName, EnumOrder, EnumType};

use crate::SqlCatalog;

/// What one column knows about its enum.
struct ColumnRanks<'a> {
    /// Whether the source still follows its table.
    is_current: bool,
    version: u32,
    ranks: &'a BTreeMap<String, u32>,
}

impl SqlCatalog {
    /// The enums with this name, in all sources and schemas.
    pub fn enums_named(&self, name: &str) -> Vec<EnumOrder> {
        let mut found = BTreeMap::<&EnumName, Vec<ColumnRanks<'_>>>::new();
        for item in self.of_kind(DefinitionKind::Table) {
            let (Some(captured), Ok(table)) = (item.captured(), item.table()) else { continue };
            for column in &table.columns {
                if let Some(Comparison::Enum(EnumType { name: Some(own), .. })) = &column.comparison
                    && own.name == name
                    && let Some((ranks, version)) = captured.label_ranks(column.id)
                {
                    found.entry(own).or_default().push(ColumnRanks {
                        is_current: !captured.is_missing,
                        version,
                        ranks,
                    });
                }
            }
        }
        found.into_iter().map(|(name, columns)| merged(name, columns)).collect()
    }

    /// `None` if no captured column has this enum.
    pub fn enum_order(&self, name: &EnumName) -> Option<EnumOrder> {
        self.enums_named(&name.name).into_iter().find(|order| order.kind.name.as_ref() == Some(name))
    }
}

/// Combines the ranks of all columns of one enum. Tables follow a migration one after the other, so their columns can
/// disagree. A column of a table that is still captured wins, and among those the one that has seen the most changes.
fn merged(name: &EnumName, mut columns: Vec<ColumnRanks<'_>>) -> EnumOrder {
    columns.sort_by_key(|column| (column.is_current, column.version));
    let mut by_label = BTreeMap::<&String, u32>::new();
    for column in &columns {
        by_label.extend(column.ranks.iter().map(|(label, rank)| (label, *rank)));
    }

    let mut sorted = Vec::from_iter(by_label.into_iter().map(|(label, rank)| (rank, label.clone())));
    sorted.sort();
    let (ranks, labels) = sorted.into_iter().unzip();
    let version = columns.last().map_or(0, |column| column.version);
    EnumOrder { kind: EnumType { name: Some(name.clone()), labels, ranks }, version }
}
