//! `daybook.definitions`: all definitions with their original text.

use datafusion::scalar::ScalarValue;
use daybook_shards::{Definition, DefinitionKind};
use daybook_sink::SinkDefinition;
use daybook_source::{SourceDefinition, SourceKind};
use daybook_types::Lsn;

use super::system_table::{SystemTable, bigint, moment, number, text, texts, time};
use crate::execute::pending::UNCOMMITTED;
use crate::names::SessionNames;

/// The text of a source or a sink may hold a password.
pub(crate) fn shown(definition: &Definition, source_kinds: &[SourceKind]) -> String {
    match definition.kind {
        DefinitionKind::Sink => SinkDefinition::parse(&definition.text).map(|sink| sink.shown()).unwrap_or_default(),
        DefinitionKind::Source => {
            SourceDefinition::parse(&definition.text, source_kinds).map(|source| source.shown()).unwrap_or_default()
        }
        _ => daybook_view::statement_of(definition).to_owned(),
    }
}

pub(super) fn definitions(names: &SessionNames) -> SystemTable {
    let fields = vec![
        text("name"),
        text("kind"),
        text("definition"),
        text("uses"),
        bigint("created_lsn"),
        time("created_at"),
        bigint("altered_lsn"),
    ];
    let names = names.unchecked();
    let committed = |lsn: Lsn| if lsn == UNCOMMITTED { ScalarValue::Int64(None) } else { number(lsn.0) };
    SystemTable::new(fields, move || {
        let definitions = names.listed_definitions();
        let rows = definitions.all().filter(|definition| names.privileges.sees(definition)).map(|definition| {
            vec![
                texts(definition.name.clone()),
                texts(definition.kind.to_string()),
                texts(shown(definition, &names.shared.options.source_kinds)),
                texts(definition.uses.join(", ")),
                committed(definition.created),
                moment(definition.created_at.0),
                committed(definition.altered),
            ]
        });
        Ok(rows.collect())
    })
}
