//! The system table `daybook.erasures`, which shows how far each erasure (the removal of a person's data) has come. It
//! has one row for each place that can have a copy, such as a topic or a view. Only administrators get rows.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;

use super::system_table::{SystemTable, bigint, moment, number, text, texts, time};
use crate::plan::names::SessionNames;

pub(super) fn erasures(names: &SessionNames) -> SystemTable {
    let mut fields = vec![bigint("lsn"), time("requested_at"), text("requested_by"), text("topic"), text("fields")];
    fields.extend([bigint("node"), text("place"), text("state"), text("reason"), time("expires_at")]);

    let shared = Arc::clone(&names.shared);
    let identity = names.privileges.identity.clone();
    SystemTable::new(fields, move || {
        let erasures = shared.shard.erasures();
        let mut rows = Vec::new();
        let optional = |value: String| ScalarValue::Utf8((!value.is_empty()).then_some(value));

        // An erasure with a `parent` only removes data that was derived from that of its parent, and is not listed.
        for erasure in erasures.iter().filter(|erasure| erasure.parent.is_none() && identity.is_administrator()) {
            let rule = erasure.rules.first();
            rows.extend(shared.shard.erasure_locations(erasure.lsn).into_iter().map(|location| {
                vec![
                    number(erasure.lsn.0),
                    moment(erasure.time.0),
                    texts(&erasure.user),
                    ScalarValue::Utf8(rule.map(|rule| rule.topic_name.clone())),
                    optional(rule.map(|rule| rule.field_paths().join(", ")).unwrap_or_default()),
                    location.node.map_or(ScalarValue::Int64(None), |node| number(node.0)),
                    texts(location.place),
                    texts(location.state.name()),
                    optional(location.reason),
                    moment(location.expires.map_or(-1, |time| time.0)),
                ]
            }));
        }
        Ok(rows)
    })
}
