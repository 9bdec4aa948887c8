//! The system table `daybook.limits`, in which a user can see the limits that apply to it, such as its memory or its
//! number of statements. They come from its roles (`ALTER ROLE … SET`) and from the settings of the server.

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
