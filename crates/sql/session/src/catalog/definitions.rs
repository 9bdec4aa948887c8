//! `daybook.definitions`: all definitions with their original text.

use std::sync::Arc;

use daybook_shards::{Definition, DefinitionKind};
use daybook_sink::SinkDefinition;
use daybook_source::SourceDefinition;

use super::system_table::{SystemTable, bigint, moment, number, text, texts, time};
use crate::privileges::Privileges;

/// The text of a source or a sink may hold a password.
pub(crate) fn shown(definition: &Definition) -> String {
    match definition.kind {
        DefinitionKind::Sink => SinkDefinition::parse(&definition.text).map(|sink| sink.shown()).unwrap_or_default(),
        DefinitionKind::Source => {
            SourceDefinition::parse(&definition.text).map(|source| source.shown()).unwrap_or_default()
        }
        _ => daybook_view::statement_of(definition).to_owned(),
    }
}

pub(super) fn definitions(privileges: &Privileges) -> SystemTable {
    let fields = vec![
        text("name"),
        text("kind"),
        text("definition"),
        text("uses"),
        bigint("created_lsn"),
        time("created_at"),
        bigint("altered_lsn"),
    ];
    let (shared, privileges) = (Arc::clone(&privileges.shared), privileges.clone());
    SystemTable::new(fields, move || {
        let definitions = shared.shard.definitions();
        let rows = definitions.all().filter(|definition| privileges.sees(definition)).map(|definition| {
            vec![
                texts(definition.name.clone()),
                texts(definition.kind.to_string()),
                texts(shown(definition)),
                texts(definition.uses.join(", ")),
                number(definition.created.0),
                moment(definition.created_at.0),
                number(definition.altered.0),
            ]
        });
        Ok(rows.collect())
    })
}
