//! `pg_cursors`: the cursors that the session has declared.

use crate::context::read_at::Declaration;
use crate::plan::catalog::system_table::{Row, SystemTable, boolean, moment, text, texts, time};
use crate::plan::names::SessionNames;

pub(super) fn pg_cursors(names: &SessionNames) -> SystemTable {
    let fields = vec![
        text("name"),
        text("statement"),
        boolean("is_holdable"),
        boolean("is_binary"),
        boolean("is_scrollable"),
        time("creation_time"),
    ];
    let cursors = names.at.cursors.lock().clone();
    SystemTable::new(fields, move || Ok(cursors.iter().map(|cursor| row(cursor)).collect()))
}

fn row(Declaration { name, text, hold, created_ms }: &Declaration) -> Row {
    vec![texts(name), texts(text), (*hold).into(), false.into(), false.into(), moment(*created_ms)]
}
