//! Configs of brokers and of client metrics subscriptions, with the names, defaults and valid values of Apache Kafka
//! 4.x. Topic configs are in the catalog, group configs in the share coordinator.
//!
//! Each config is described by a `Definition`. The macro `table!` builds a list of them from rows of the form `name =
//! default, type, valid values, synonym;`.

pub(crate) mod broker;
pub(crate) mod client_metrics;

use daybook_catalog::Definition;

pub(crate) fn find<'a>(table: &'a [Definition], name: &str) -> Option<&'a Definition> {
    table.iter().find(|definition| definition.name == name)
}

macro_rules! table {
    ($($name:literal = $default:literal, $kind:ident, $accepts:expr, $synonym:literal;)*) => {
        &[$(daybook_catalog::Definition {
            name: $name,
            default: $default,
            kind: daybook_catalog::ConfigKind::$kind,
            accepts: $accepts,
            synonym: $synonym,
            documentation: "",
            has_effect: true,
        }),*]
    };
}
pub(crate) use table;

#[cfg(test)]
mod tests;
