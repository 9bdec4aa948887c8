//! `pg_locks`: the advisory locks that the sessions of all members hold.

use datafusion::scalar::ScalarValue;
use daybook_command::AdvisoryLock;

use super::oids::{int, name, oid};
use super::schemas_database_settings::DATABASE;
use crate::plan::catalog::system_table::{Row, SystemTable, bigint, boolean, integer, number, text, texts, time};
use crate::plan::names::SessionNames;

pub(super) fn pg_locks(names: &SessionNames) -> SystemTable {
    let fields = vec![
        text("locktype"),
        oid("database"),
        // An `oid` has no sign in PostgreSQL, so these halves of the key need more than an `integer`.
        bigint("classid"),
        bigint("objid"),
        integer("objsubid"),
        text("mode"),
        boolean("granted"),
        boolean("fastpath"),
        integer("pid"),
        bigint("daybook_node"),
        integer("daybook_pid"),
        name("daybook_user"),
        // These are always NULL.
        oid("relation"),
        integer("page"),
        integer("tuple"),
        text("virtualxid"),
        bigint("transactionid"),
        text("virtualtransaction"),
        time("waitstart"),
    ];

    let privileges = names.privileges.clone();
    let columns = fields.len();
    SystemTable::new(fields, move || {
        // End users, who are the customers of an application, must not learn who else is signed in.
        if privileges.identity.is_end_user() {
            return Ok(Vec::new());
        }

        let shard = &privileges.shared.shard;
        let own_node = shard.node();
        let mut rows = Vec::new();
        for holder in shard.advisory_lock_holders() {
            for lock in &holder.locks {
                let mut row = row_of_lock(*lock);
                // Each member numbers its own sessions, so the number of another member would name a wrong session here.
                row.push(ScalarValue::Int32((holder.node == own_node).then_some(holder.pid)));
                row.extend([number(holder.node.0), int(holder.pid), texts(daybook_auth::name_in_sql(&holder.user))]);
                row.resize(columns, ScalarValue::Null);
                rows.push(row);
            }
        }
        Ok(rows)
    })
}

fn row_of_lock(lock: AdvisoryLock) -> Row {
    let key = lock.key.cast_unsigned();
    vec![
        texts("advisory"),
        int(DATABASE),
        number(key >> 32),
        number(key & u64::from(u32::MAX)),
        int(if lock.is_pair { 2 } else { 1 }),
        texts(if lock.is_shared { "ShareLock" } else { "ExclusiveLock" }),
        true.into(),
        false.into(),
    ]
}
