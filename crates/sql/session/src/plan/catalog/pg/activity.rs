//! `pg_stat_activity`: the sessions of this node. As in PostgreSQL, every user sees that a session exists, but only its own
//! user and administrators see what it does.

use std::time::{SystemTime, UNIX_EPOCH};

use datafusion::scalar::ScalarValue;
use daybook_auth::Identity;

use super::oids::{int, name, oid};
use super::schemas_database_settings::DATABASE;
use crate::context::backend::{Activity, Backend};
use crate::plan::catalog::system_table::{Row, SystemTable, bigint, integer, moment, text, texts, time};
use crate::plan::names::SessionNames;

/// The default of PostgreSQL's `track_activity_query_size`.
const QUERY_BYTES_MAX: usize = 1024;

pub(super) fn pg_stat_activity(names: &SessionNames) -> SystemTable {
    let fields = vec![
        oid("datid"),
        name("datname"),
        integer("pid"),
        name("usename"),
        text("application_name"),
        text("client_addr"),
        time("backend_start"),
        time("xact_start"),
        time("query_start"),
        time("state_change"),
        text("state"),
        text("query"),
        text("backend_type"),
        bigint("daybook_memory_bytes"),
        // These are always NULL.
        integer("leader_pid"),
        oid("usesysid"),
        text("client_hostname"),
        integer("client_port"),
        text("wait_event_type"),
        text("wait_event"),
        bigint("backend_xid"),
        bigint("backend_xmin"),
        bigint("query_id"),
    ];

    let privileges = names.privileges.clone();
    let columns = fields.len();
    SystemTable::new(fields, move || {
        let backends: Vec<_> = privileges.shared.backends.by_pid.lock().values().cloned().collect();
        let listed = backends.iter().filter(|backend| is_listed(backend, &privileges.identity));
        Ok(listed.map(|backend| row(backend, &privileges.identity, columns)).collect())
    })
}

/// End users are the customers of an application, who must not learn who else is signed in.
fn is_listed(backend: &Backend, caller: &Identity) -> bool {
    let has_end_user = backend.identity.is_end_user() || caller.is_end_user();
    !has_end_user || backend.is_visible_to(caller)
}

fn row(backend: &Backend, caller: &Identity, columns: usize) -> Row {
    let mut activity = backend.activity.lock().clone();
    let is_visible = backend.is_visible_to(caller);
    let application = std::mem::take(&mut activity.application);
    if !is_visible {
        activity = Activity { query: "<insufficient privilege>".into(), ..Activity::default() };
    }

    let if_visible = |value: &str| ScalarValue::Utf8(is_visible.then(|| value.to_owned()));
    let mut row = vec![
        int(DATABASE),
        texts(&backend.database),
        int(backend.pid),
        texts(daybook_auth::name_in_sql(&backend.user)),
        texts(application),
        if_visible(&backend.identity.origin().address.to_string()),
        timestamp(is_visible.then_some(backend.started)),
        timestamp(activity.transaction_start),
        timestamp(activity.query_start),
        timestamp(activity.state_change),
        if_visible(activity.state),
        texts(&activity.query[..activity.query.floor_char_boundary(QUERY_BYTES_MAX)]),
        if_visible("client backend"),
        ScalarValue::Int64(activity.statement.upgrade().map(|statement| statement.account.bytes() as i64)),
    ];
    row.resize(columns, ScalarValue::Null);
    row
}

pub(super) fn timestamp(time: Option<SystemTime>) -> ScalarValue {
    moment(time.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).map_or(-1, |since| since.as_millis() as i64))
}
