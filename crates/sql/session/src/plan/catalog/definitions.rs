//! The system table `daybook.definitions`: one row for each table, view, function, source, sink or other object that
//! the user may see, with the `CREATE` statement that defines it.

use datafusion::scalar::ScalarValue;
use daybook_sql_catalog::{Commented, UNCOMMITTED};
use daybook_text::is_temporary;
use daybook_types::Lsn;

use super::system_table::{SystemTable, bigint, moment, number, text, texts, time};
use crate::plan::names::SessionNames;

pub(super) fn definitions(names: &SessionNames) -> SystemTable {
    let fields = vec![
        text("name"),
        text("kind"),
        text("definition"),
        text("uses"),
        bigint("created_lsn"),
        time("created_at"),
        bigint("altered_lsn"),
        text("id"),
        text("comment"),
        text("owner"),
    ];
    let names = names.unchecked();
    let committed = |lsn: Lsn| if lsn == UNCOMMITTED { ScalarValue::Int64(None) } else { number(lsn.0) };
    SystemTable::new(fields, move || {
        let definitions = names.listed_definitions();
        let rows = definitions
            .all()
            .filter(|definition| names.privileges.sees(definition) && !is_temporary(&definition.name))
            .map(|definition| {
                vec![
                    texts(definition.name.clone()),
                    texts(definition.shown_kind().to_string()),
                    texts(definitions.shown(definition, &names.shared.options.source_kinds)),
                    texts(definition.uses.join(", ")),
                    committed(definition.created),
                    moment(definition.created_at.0),
                    committed(definition.altered),
                    ScalarValue::Utf8((definition.created != UNCOMMITTED).then(|| definition.id.to_string())),
                    ScalarValue::Utf8(Commented::own_comment(definition).map(str::to_owned)),
                    ScalarValue::Utf8(definition.owner.clone()),
                ]
            });
        Ok(rows.collect())
    })
}
