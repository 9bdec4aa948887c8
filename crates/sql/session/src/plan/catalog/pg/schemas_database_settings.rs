//! The small relations of `pg_catalog` that clients read when they connect or list objects: `pg_namespace` (the
//! schemas), `pg_database`, `pg_settings` (the settings of the session), `pg_am` and `pg_tablespace`. Daybook has only
//! one database, so several of them have constant rows.

use datafusion::scalar::ScalarValue;

use super::oids::{int, name, oid, schema_oid};
use super::roles::{OWNER, Roles};
use crate::plan::catalog::system_table::{SystemTable, boolean, integer, list, text, texts};
use crate::plan::names::SessionNames;

pub(super) const DATABASE: i32 = 16_381;

fn flag(value: bool) -> ScalarValue {
    ScalarValue::Boolean(Some(value))
}

pub(super) fn pg_namespace(names: &SessionNames) -> SystemTable {
    let schemas = crate::plan::catalog::schemas(names);
    let roles = Roles::of(names);
    let definitions = std::sync::Arc::clone(&names.definitions);
    SystemTable::new(vec![oid("oid"), name("nspname"), oid("nspowner"), list("nspacl")], move || {
        let row = |name: &String| {
            let schema = definitions.schema(name).map(|found| &**found);
            vec![
                int(schema_oid(name)),
                texts(name),
                int(roles.oid(roles.owner(schema))),
                roles.schema_acl(name, schema),
            ]
        };
        Ok(schemas.iter().map(row).collect())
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

pub(super) fn pg_am() -> SystemTable {
    SystemTable::new(vec![oid("oid"), name("amname"), text("amhandler"), text("amtype")], || {
        let row = |oid, name, kind| vec![int(oid), texts(name), texts("-"), texts(kind)];
        let searching = super::class::SEARCH_METHODS.map(|(oid, name)| row(oid, name, "i"));
        Ok([row(2, "heap", "t"), row(403, "btree", "i")].into_iter().chain(searching).collect())
    })
}

pub(super) fn pg_tablespace() -> SystemTable {
    let fields = vec![oid("oid"), name("spcname"), oid("spcowner"), list("spcacl"), list("spcoptions")];
    SystemTable::new(fields, || {
        let none = ScalarValue::Utf8(None);
        Ok(vec![vec![int(1663), texts("pg_default"), int(OWNER), none.clone(), none]])
    })
}
