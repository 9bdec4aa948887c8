//! The system table `daybook.placements`, which shows which members of a cluster keep each table, materialized view,
//! index and sink. It has one row for each object on each of its members.

use datafusion::scalar::ScalarValue;
use daybook_view::PlacedCopy;

use super::distances::{count, rounded};
use super::system_table::{SystemTable, bigint, float, number, text, texts};
use crate::authorize::privileges::readable::is_restricted;
use crate::plan::names::SessionNames;

pub(super) fn placements(names: &SessionNames) -> SystemTable {
    // `members` is the label in the object's option of that name. Only members with that label keep the object, unless
    // there is another `reason`, such as a view that reads it there.
    let mut fields = vec![text("name"), text("kind"), text("members"), bigint("node"), text("role"), text("region")];
    fields.extend([text("reason"), text("state"), bigint("lag_records"), float("lag_seconds")]);

    let names = names.unchecked();
    SystemTable::new(fields, move || {
        let definitions = names.shared.definitions();
        let roles = names.shared.shard.member_roles();

        let row = |copy: PlacedCopy| {
            let item = definitions.get(&copy.definition).filter(|item| names.privileges.sees(item))?;
            // The lag includes the records that a policy hides.
            let shows_lag = !is_restricted(&names.privileges.identity, item);
            Some(vec![
                texts(copy.name),
                texts(copy.kind),
                ScalarValue::Utf8(copy.label),
                number(copy.node.0),
                texts(roles.role(copy.node).to_string()),
                ScalarValue::Utf8(roles.profile(copy.node).map(|profile| profile.region.clone())),
                ScalarValue::Utf8(copy.reason),
                texts(copy.state),
                count(copy.lag_records.filter(|_| shows_lag)),
                rounded(copy.lag_ms.filter(|_| shows_lag).map(|lag_ms| lag_ms as f64 / 1000.0)),
            ])
        };
        Ok(names.shared.views.locator().copies().into_iter().filter_map(row).collect())
    })
}
