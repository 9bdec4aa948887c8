//! Tests that a sink cannot reach a table or a directory that its connection does not allow, by writing the name in
//! another way.

use super::{check_path, files_below, fill_template, postgres_table, qualified_table};
use crate::sink::{SinkTableName, TargetOptions};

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

#[test]
fn the_name_of_a_table_cannot_leave_its_template() {
    let filled = |template: &str, schema: &str, table: &str| {
        let mut options = TargetOptions::from_iter([("path", template)]);
        let name = SinkTableName { schema: schema.to_owned(), table: table.to_owned() };
        fill_template(&mut options, "path", "", &name).map(|()| options.0["path"].clone())
    };

    assert_eq!(filled("a/{schema}/{table}", "public", "Order_2").unwrap(), "a/public/Order_2");
    assert_eq!(filled("a/{schema}/{table}", "..", "b/*:é").unwrap(), "a/_2e_2e/b_2f_2a_3a_c3_a9");
    assert_eq!(filled("{{schema}}:{{table}}:", "table", "schema").unwrap(), "{table}:{schema}:");
    assert!(filled("a/{schema}", "public", "orders").is_err());
}
