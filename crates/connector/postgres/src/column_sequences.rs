//! Builds the query that finds the sequences behind the columns of a PostgreSQL table, such as a `serial` id.
//!
//! When an application moves from a captured database to the target of a sink, the sequences there must continue after
//! the old ones. The source uses this query to read them, and the sink to advance them.

/// The query for the sequences that a column owns or names in its default. A partition uses those of its ancestors.
///
/// `oid` is an SQL expression for the table. Each row has the column, the quoted sequence, and whether that ascends.
pub(crate) fn sequences_of(oid: &str) -> String {
    format!(
        "SELECT DISTINCT attname::text, seqrelid::regclass::text, seqincrement > 0
        FROM pg_attribute, pg_sequence, LATERAL (
            SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass
                AND refobjid = attrelid AND refobjsubid = attnum
            UNION SELECT refobjid FROM pg_attrdef d JOIN pg_depend ON classid = 'pg_attrdef'::regclass AND objid = d.oid
                WHERE adrelid = attrelid AND adnum = attnum AND refclassid = 'pg_class'::regclass) used
        WHERE seqrelid = used.objid AND attnum > 0
            AND attrelid = ANY ({oid} || ARRAY(SELECT relid::oid FROM pg_partition_ancestors({oid}))) ORDER BY 1, 2"
    )
}
