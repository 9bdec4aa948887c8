//! `pg_stat_statements`: what the statements of this member have cost. Times are in milliseconds.

use std::sync::Arc;
use std::time::Duration;

use datafusion::scalar::ScalarValue;

use super::activity::timestamp;
use super::oids::{int, name, oid};
use super::roles::Roles;
use super::schemas_database_settings::DATABASE;
use crate::context::statement_statistics::{ListedEntry, milliseconds};
use crate::plan::catalog::system_table::{Row, SystemTable, bigint, boolean, float, number, text, texts, time};
use crate::plan::names::SessionNames;

pub(super) fn pg_stat_statements(names: &SessionNames) -> SystemTable {
    let fields = vec![
        oid("userid"),
        oid("dbid"),
        boolean("toplevel"),
        bigint("queryid"),
        text("query"),
        bigint("calls"),
        float("total_exec_time"),
        float("min_exec_time"),
        float("max_exec_time"),
        float("mean_exec_time"),
        float("stddev_exec_time"),
        bigint("rows"),
        time("stats_since"),
        // PostgreSQL does not have these.
        name("usename"),
        boolean("end_users"),
        bigint("errors"),
        float("total_cpu_time"),
        float("total_wait_time"),
    ];

    let statistics = Arc::clone(&names.shared.statement_statistics);
    let caller = names.privileges.identity.clone();
    let roles = Roles::of(names);
    // On a node without users, `pg_roles` has the name that the client has sent, and not that of its identity.
    let own_oid = roles.oid(names.settings.current_user());
    SystemTable::new(fields, move || {
        let row_of = |listed: ListedEntry| {
            // `is_of_end_users` marks the statements of the customers of an application, who sign in with a JWT.
            let is_own = !listed.is_of_end_users && listed.user == caller.current_user();
            let user_oid = if is_own { own_oid } else { roles.oid(daybook_auth::name_in_sql(&listed.user)) };
            row(listed, user_oid)
        };
        Ok(statistics.visible_to(&caller).into_iter().map(row_of).collect())
    })
}

fn row(listed: ListedEntry, user_oid: i32) -> Row {
    let ListedEntry { user, is_of_end_users, entry } = listed;
    let user = daybook_auth::name_in_sql(&user);
    let duration = |time: Duration| ScalarValue::from(milliseconds(time));
    vec![
        int(user_oid),
        int(DATABASE),
        ScalarValue::from(true),
        number(entry.id),
        texts(&entry.text),
        number(entry.calls),
        duration(entry.total_time),
        duration(entry.min_time),
        duration(entry.max_time),
        ScalarValue::from(entry.mean_ms()),
        ScalarValue::from(entry.standard_deviation_ms()),
        number(entry.rows),
        timestamp(Some(entry.since)),
        texts(user),
        ScalarValue::from(is_of_end_users),
        number(entry.errors),
        duration(entry.processor_time),
        duration(entry.wait_time),
    ]
}
