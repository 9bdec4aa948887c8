//! Catalogs of a few rows: schemas, the database, the user, settings.

use datafusion::scalar::ScalarValue;

use super::oids::{SCHEMAS, int, name, oid};
use crate::catalog::system_table::{SystemTable, bigint, boolean, integer, list, text, texts, time};
use crate::names::SessionNames;

const OWNER: i32 = 10;
const DATABASE: i32 = 16_381;

fn flag(value: bool) -> ScalarValue {
    ScalarValue::Boolean(Some(value))
}

pub(super) fn pg_namespace() -> SystemTable {
    SystemTable::new(vec![oid("oid"), name("nspname"), oid("nspowner"), list("nspacl")], || {
        let row = |(name, oid): &(&str, i32)| vec![int(*oid), texts(*name), int(OWNER), ScalarValue::Utf8(None)];
        Ok(SCHEMAS.iter().map(row).collect())
    })
}

pub(super) fn pg_database(_names: &SessionNames) -> SystemTable {
    let fields = vec![
        oid("oid"),
        name("datname"),
        oid("datdba"),
        integer("encoding"),
        text("datlocprovider"),
        boolean("datistemplate"),
        boolean("datallowconn"),
        boolean("dathasloginevt"),
        integer("datconnlimit"),
        integer("datfrozenxid"),
        integer("datminmxid"),
        oid("dattablespace"),
        text("datcollate"),
        text("datctype"),
        text("datlocale"),
        text("daticulocale"),
        text("daticurules"),
        text("datcollversion"),
        list("datacl"),
    ];
    SystemTable::new(fields, || {
        let none = ScalarValue::Utf8(None);
        Ok(vec![vec![
            int(DATABASE),
            texts("daybook"),
            int(OWNER),
            int(6),
            texts("c"),
            flag(false),
            flag(true),
            flag(false),
            int(-1),
            int(0),
            int(0),
            int(1663),
            texts("C"),
            texts("C.UTF-8"),
            none.clone(),
            none.clone(),
            none.clone(),
            none.clone(),
            none,
        ]])
    })
}

pub(super) fn pg_roles(names: &SessionNames, relation: &str) -> SystemTable {
    let user = names.settings.get("session_authorization").unwrap_or("daybook").to_owned();
    let is_administrator = names.privileges.identity.is_administrator();
    if relation == "pg_user" {
        let fields = vec![
            name("usename"),
            oid("usesysid"),
            boolean("usecreatedb"),
            boolean("usesuper"),
            boolean("userepl"),
            boolean("usebypassrls"),
            text("passwd"),
            text("valuntil"),
            list("useconfig"),
        ];
        return SystemTable::new(fields, move || {
            let none = ScalarValue::Utf8(None);
            Ok(vec![vec![
                texts(user.clone()),
                int(OWNER),
                flag(false),
                flag(is_administrator),
                flag(false),
                flag(false),
                none.clone(),
                none.clone(),
                none,
            ]])
        });
    }
    let fields = vec![
        oid("oid"),
        name("rolname"),
        boolean("rolsuper"),
        boolean("rolinherit"),
        boolean("rolcreaterole"),
        boolean("rolcreatedb"),
        boolean("rolcanlogin"),
        boolean("rolreplication"),
        integer("rolconnlimit"),
        text("rolpassword"),
        text("rolvaliduntil"),
        boolean("rolbypassrls"),
        list("rolconfig"),
    ];
    SystemTable::new(fields, move || {
        let none = ScalarValue::Utf8(None);
        Ok(vec![vec![
            int(OWNER),
            texts(user.clone()),
            flag(is_administrator),
            flag(true),
            flag(false),
            flag(false),
            flag(true),
            flag(false),
            int(-1),
            none.clone(),
            none.clone(),
            flag(false),
            none,
        ]])
    })
}

pub(super) fn pg_settings(names: &SessionNames) -> SystemTable {
    let fields = vec![
        text("name"),
        text("setting"),
        text("unit"),
        text("category"),
        text("short_desc"),
        text("extra_desc"),
        text("context"),
        text("vartype"),
        text("source"),
        text("boot_val"),
        text("reset_val"),
        boolean("pending_restart"),
    ];
    let settings = std::sync::Arc::clone(&names.settings);
    SystemTable::new(fields, move || {
        let none = ScalarValue::Utf8(None);
        let rows = settings.all().map(|(name, value, about)| {
            vec![
                texts(name),
                texts(value),
                none.clone(),
                texts("Daybook"),
                texts(about),
                none.clone(),
                texts("user"),
                texts("string"),
                texts("session"),
                texts(value),
                texts(value),
                flag(false),
            ]
        });
        Ok(rows.collect())
    })
}

/// Other sessions are not reported.
pub(super) fn pg_stat_activity() -> SystemTable {
    SystemTable::empty(vec![
        oid("datid"),
        name("datname"),
        integer("pid"),
        name("usename"),
        text("application_name"),
        text("client_addr"),
        time("backend_start"),
        time("query_start"),
        text("state"),
        bigint("backend_xid"),
        text("query"),
    ])
}

pub(super) fn pg_am() -> SystemTable {
    SystemTable::new(vec![oid("oid"), name("amname"), text("amhandler"), text("amtype")], || {
        let row = |oid, name, kind| vec![int(oid), texts(name), texts("-"), texts(kind)];
        Ok(vec![row(2, "heap", "t"), row(403, "btree", "i")])
    })
}

pub(super) fn pg_tablespace() -> SystemTable {
    let fields = vec![oid("oid"), name("spcname"), oid("spcowner"), list("spcacl"), list("spcoptions")];
    SystemTable::new(fields, || {
        let none = ScalarValue::Utf8(None);
        Ok(vec![vec![int(1663), texts("pg_default"), int(OWNER), none.clone(), none]])
    })
}
