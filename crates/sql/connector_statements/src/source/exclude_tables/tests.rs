//! Which tables the option `exclude_tables` omits.

use crate::source::{DATABASE_OPTIONS, DatabaseSource, SourceInput, SourceKind, SqlError, TableName};

fn source(tables: &str, excluded: &str) -> Result<DatabaseSource, SqlError> {
    let kind = SourceKind {
        names: &["postgres"],
        address: ("connection", ""),
        options: &[DATABASE_OPTIONS],
        input: SourceInput::Tables,
        upstream_objects: None,
    };
    let options = [("connection", "host=db"), ("tables", tables), ("exclude_tables", excluded)];
    DatabaseSource::from_options("shop", options.map(|(name, value)| (name, value.to_owned())), &[kind])
}

#[test]
fn patterns_omit_the_tables_that_are_not_named() {
    let source = source("*.*, sandbox.kept", r#"sandbox.*, *.tmp_*, shop.*_old, shop."A*", shop.a*b*a"#).unwrap();
    let takes = |name| source.takes(&TableName::parse(name).unwrap());
    for name in ["sandbox.t", "tmp_", "shop.tmp_1", "shop.t_old", r#"shop."A*""#, "shop.aba", "shop.axbxa"] {
        assert!(!takes(name), "{name}");
    }
    for name in ["sandbox.kept", "sandbox2.t", "tmp", "t_old", "shop.t_older", r#"shop."AB""#, "shop.a", "shop.aa"] {
        assert!(takes(name), "{name}");
    }
}

#[test]
fn unclear_exclusions_are_refused() {
    for excluded in ["scratch", "shop.", "shop.a b", "shop.t (id)", "shop.named"] {
        assert!(source("*.*, shop.named", excluded).unwrap_err().message.contains("exclude_tables"), "{excluded}");
    }
}
