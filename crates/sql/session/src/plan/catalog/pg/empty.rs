//! The relations of `pg_catalog` for features that Daybook does not have. Clients join them in their catalog queries,
//! which would fail if they were missing. So they exist with their columns, and have no rows. In the lists here, a
//! column is text unless it has a `type:` prefix.

use datafusion::arrow::datatypes::{DataType, Field};

use super::oids::oid;
use crate::plan::catalog::system_table::{SystemTable, boolean, integer, text};

const TABLES: &[(&str, &str)] = &[
    (
        "pg_proc",
        "oid:oid proname oid:pronamespace oid:proowner oid:prolang prokind provolatile bool:proretset int:pronargs oid:prorettype proargtypes proallargtypes proargmodes proargnames prosrc probin bool:prosecdef bool:proleakproof bool:proisstrict proparallel proacl",
    ),
    ("pg_shdescription", "oid:objoid oid:classoid description"),
    ("pg_enum", "oid:oid oid:enumtypid enumsortorder enumlabel"),
    ("pg_range", "oid:rngtypid oid:rngsubtype oid:rngmultitypid oid:rngcollation"),
    ("pg_inherits", "oid:inhrelid oid:inhparent int:inhseqno bool:inhdetachpending"),
    (
        "pg_trigger",
        "oid:oid oid:tgrelid oid:tgparentid tgname oid:tgfoid int:tgtype tgenabled bool:tgisinternal oid:tgconstraint bool:tgdeferrable",
    ),
    (
        "pg_statistic_ext",
        "oid:oid oid:stxrelid stxname oid:stxnamespace oid:stxowner int:stxstattarget list:stxkeys stxkind stxexprs",
    ),
    (
        "pg_publication",
        "oid:oid pubname oid:pubowner bool:puballtables bool:pubinsert bool:pubupdate bool:pubdelete bool:pubtruncate bool:pubviaroot",
    ),
    ("pg_publication_rel", "oid:oid oid:prpubid oid:prrelid prqual list:prattrs"),
    ("pg_publication_namespace", "oid:oid oid:pnpubid oid:pnnspid"),
    ("pg_subscription", "oid:oid oid:subdbid subname oid:subowner bool:subenabled"),
    ("pg_language", "oid:oid lanname oid:lanowner bool:lanispl bool:lanpltrusted"),
    (
        "pg_collation",
        "oid:oid collname oid:collnamespace oid:collowner collprovider bool:collisdeterministic int:collencoding collcollate collctype colllocale",
    ),
    (
        "pg_operator",
        "oid:oid oprname oid:oprnamespace oid:oprowner oprkind oid:oprleft oid:oprright oid:oprresult oid:oprcode",
    ),
    ("pg_aggregate", "oid:aggfnoid aggkind int:aggnumdirectargs"),
    ("pg_cast", "oid:oid oid:castsource oid:casttarget oid:castfunc castcontext castmethod"),
    ("pg_conversion", "oid:oid conname oid:connamespace oid:conowner"),
    ("pg_foreign_table", "oid:ftrelid oid:ftserver ftoptions"),
    ("pg_foreign_server", "oid:oid srvname oid:srvowner oid:srvfdw srvtype srvversion srvoptions"),
    ("pg_foreign_data_wrapper", "oid:oid fdwname oid:fdwowner oid:fdwhandler oid:fdwvalidator"),
    ("pg_partitioned_table", "oid:partrelid partstrat int:partnatts oid:partdefid"),
    ("pg_stat_user_tables", "oid:relid schemaname relname int:seq_scan int:n_live_tup int:n_dead_tup"),
    ("pg_prepared_statements", "name statement parameter_types bool:from_sql"),
    ("pg_opfamily", "oid:oid oid:opfmethod opfname oid:opfnamespace oid:opfowner"),
    ("pg_amop", "oid:oid oid:amopfamily"),
    ("pg_amproc", "oid:oid oid:amprocfamily"),
    ("pg_ts_parser", "oid:oid prsname oid:prsnamespace"),
    ("pg_ts_template", "oid:oid tmplname oid:tmplnamespace"),
    ("pg_ts_dict", "oid:oid dictname oid:dictnamespace oid:dictowner"),
    ("pg_ts_config", "oid:oid cfgname oid:cfgnamespace oid:cfgowner"),
    ("pg_transform", "oid:oid oid:trftype oid:trflang"),
    ("pg_event_trigger", "oid:oid evtname evtevent oid:evtowner oid:evtfoid evtenabled"),
    ("pg_init_privs", "oid:objoid oid:classoid int:objsubid privtype initprivs"),
    ("pg_seclabels", "oid:objoid oid:classoid int:objsubid provider label"),
    ("pg_largeobject_metadata", "oid:oid oid:lomowner lomacl"),
];

pub(super) fn table(name: &str) -> Option<SystemTable> {
    let (_, columns) = TABLES.iter().find(|(known, _)| *known == name)?;
    Some(SystemTable::empty(columns.split(' ').map(field).collect()))
}

pub(super) fn is_empty(name: &str) -> bool {
    TABLES.iter().any(|(known, _)| *known == name)
}

fn field(column: &str) -> Field {
    match column.split_once(':') {
        Some(("oid", name)) => oid(name),
        Some(("int", name)) => integer(name),
        Some(("bool", name)) => boolean(name),
        Some(("list", name)) => Field::new_list(name, Field::new_list_field(DataType::Int32, true), true),
        Some((_, name)) => text(name),
        None => text(column),
    }
}
