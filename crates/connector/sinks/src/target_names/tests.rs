//! A name that a connection allows cannot stand for another target.

use super::{check_path, files_below, postgres_table, qualified_table};

#[test]
fn a_table_has_the_name_that_postgresql_gives_it() {
    assert_eq!(postgres_table("Shop.Totals").unwrap(), "shop.totals");
    assert_eq!(postgres_table(r#""Shop"."my totals""#).unwrap(), "Shop.my totals");

    let long = format!("{}.t", "s".repeat(64));
    let unclear = [
        "totals",
        "shop.hr.pay",
        r#""shop.x".pay"#,
        r#"shop."a"."b""#,
        "shop. t",
        "shop.",
        "shop.Daybook_Sinks",
        &long,
    ];
    for table in unclear {
        assert!(postgres_table(table).is_err(), "{table}");
    }
    assert!(qualified_table("shop.x", "pay").is_err());
}

#[test]
fn a_path_cannot_leave_its_directory() {
    assert_eq!(files_below("path", "s3://lake/shop/").unwrap(), "s3://lake/shop/*");
    assert_eq!(files_below("path", "shop/v1.2").unwrap(), "shop/v1.2/*");

    for path in
        ["shop/../hr", "shop/.", "shop//x", "shop/%2e%2e/hr", "shop/..\\hr", "shop/..;/hr", "shop?x", "shop#", ""]
    {
        assert!(check_path("path", path).is_err(), "{path}");
        assert!(files_below("path", path).is_err(), "{path}");
    }
}
