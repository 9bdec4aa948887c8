//! The system table `daybook.schema_versions`. Each migration of a table that a source captures gives its records a new
//! list of columns, and this table shows these versions. It can reveal values, so it needs the right to read the topic.
//!
//! A *source* copies (*captures*) a table of another database into a topic, and a *migration* is a change of its
//! columns there. `missing_value` is what the records from before a column was added have in it.

use datafusion::scalar::ScalarValue;
use daybook_auth::Operation;

use super::system_table::{SystemTable, bigint, boolean, text, texts};
use crate::authorize::privileges::Privileges;

pub(super) fn schema_versions(privileges: &Privileges) -> SystemTable {
    let fields = vec![
        text("topic"),
        bigint("version"),
        bigint("column_id"),
        text("name"),
        text("key_field"),
        text("missing_value"),
        boolean("is_current"),
    ];
    let privileges = privileges.clone();
    SystemTable::new(fields, move || {
        let shard = &privileges.shared.shard;
        let catalog = shard.catalog();

        let mut rows = Vec::new();
        for topic in catalog.topics().filter(|topic| privileges.allows_topic(Operation::Read, topic.name.as_str())) {
            let history = shard.schema_history(topic.id);
            for (version, columns) in history.versions() {
                rows.extend(columns.iter().map(|column| {
                    vec![
                        texts(topic.name.to_string()),
                        ScalarValue::from(i64::from(version.0)),
                        ScalarValue::from(i64::from(column.id.0)),
                        texts(column.name.clone()),
                        ScalarValue::from(history.key_field(column.id)),
                        ScalarValue::from(history.missing_value(column.id)),
                        ScalarValue::from(version == history.current()),
                    ]
                }));
            }
        }
        Ok(rows)
    })
}
