//! `daybook.limits`: the limits that apply to the user of the session.

use datafusion::scalar::ScalarValue;
use daybook_auth::Limit;
use daybook_statement::limit_text;

use super::system_table::{SystemTable, text, texts};
use crate::context::user_limits::limit_of;
use crate::plan::names::SessionNames;

pub(super) fn limits(names: &SessionNames) -> SystemTable {
    let privileges = names.privileges.clone();
    SystemTable::new(["name", "value"].map(text).into(), move || {
        let row = |limit: &Limit| {
            let value = limit_of(&privileges.identity, *limit, &privileges.shared.options);
            vec![texts(limit.name()), ScalarValue::Utf8(value.map(|value| limit_text(*limit, value as u64)))]
        };
        Ok(Limit::ALL.iter().map(row).collect())
    })
}
