//! Tests `daybook schema` against a running server: registering, checking and deleting the schemas of records.

use crate::harness::{Server, dir};

#[test]
fn a_schema_is_registered_checked_and_kept_while_records_need_it() {
    let data = dir();
    let files = dir();
    let server = Server::start(data.path());
    let [first, second, wrong] = ["int32", "int64", "string"].map(|name| {
        let path = files.path().join(format!("{name}.proto"));
        std::fs::write(&path, format!("message Order {{ optional {name} price = 1; }}")).expect("the file is written");
        path.display().to_string()
    });

    assert_eq!(server.run(&["schema", "register", "orders-value", &first]), "orders-value: registered with id 1\n");
    assert_eq!(server.run(&["schema", "check", "orders-value", &second]), "orders-value: compatible\n");
    assert!(
        server
            .fail(&["schema", "check", "orders-value", &wrong])
            .contains("'Order.price', int32 cannot be read as string")
    );
    assert_eq!(server.json(&["schema", "register", "orders-value", &second])["id"], 2);
    assert!(server.run(&["schema", "list"]).contains("orders-value        2   2  PROTOBUF"));
    assert!(server.run(&["schema", "describe", "orders-value", "1"]).contains("optional int32 price = 1;"));

    server.run(&["topic", "create", "orders"]);
    server.run_with(&["produce", "orders"], b"\0\0\0\0\x01\0\x08\x28\n");
    assert_eq!(server.run(&["schema", "delete", "orders-value"]), "orders-value: soft deleted 2 versions\n");
    server.run(&["schema", "delete", "orders-value", "2", "--permanent"]);
    assert!(server.fail(&["schema", "delete", "orders-value", "--permanent"]).contains("records in topic orders"));

    server.run(&["schema", "describe", "--id", "1"]);
    server.run(&["schema", "delete", "orders-value", "--permanent", "--force"]);
    assert!(server.fail(&["schema", "describe", "--id", "1"]).contains("Schema not found"));
}

#[test]
fn a_column_with_another_name_of_a_field_needs_a_path() {
    let data = dir();
    let files = dir();
    let server = Server::start(data.path());
    let run = |text: &str| server.run(&["sql", "--sql", &server.sql, "--format", "csv", "-c", text]);
    let fail = |text: &str| server.fail(&["sql", "--sql", &server.sql, "-c", text]);

    let record = |fields: &str| format!(r#"{{"type": "record", "name": "R", "fields": [{fields}]}}"#);
    let avro = [
        r#"{"name": "price", "type": "int"}"#,
        r#"{"name": "n", "type": "int", "default": 0}, {"name": "cost", "aliases": ["price"], "type": "int"}"#,
    ];
    let message = |fields: &str| format!("syntax = \"proto3\"; message R {{ {fields} }}");
    let protobuf = ["int32 price = 1;", "int32 n = 2; int32 cost = 1;"];

    for (name, format, [old, new]) in [("avsc", "AVRO", avro.map(record)), ("proto", "PROTOBUF", protobuf.map(message))]
    {
        let write = |schema: &str, row: &str| {
            let path = files.path().join(format!("schema.{name}"));
            std::fs::write(&path, schema).expect("the file is written");
            server.run(&["schema", "register", &format!("{name}-value"), &path.display().to_string()]);
            server.run_with(&["produce", name, "--encode"], row.as_bytes());
        };
        server.run(&["topic", "create", name]);
        write(&old, r#"{"price": 1}"#);
        run(&format!("CREATE TABLE {name} FROM TOPIC {name}"));
        write(&new, r#"{"cost": 2, "n": 3}"#);

        assert!(fail(&format!("ALTER TABLE {name} ADD COLUMN cost INT")).contains("PATH '$.price'"));
        assert!(
            fail(&format!("CREATE TABLE t (price INT) FROM TOPIC {name} FORMAT {format}")).contains("PATH '$.cost'")
        );

        run(&format!("ALTER TABLE {name} ADD COLUMN cost INT PATH '$.price'; ALTER TABLE {name} ADD COLUMN n INT"));
        assert_eq!(run(&format!("SELECT * FROM {name} ORDER BY 1")), "price,cost,n\n1,1,\n2,2,3\n");
    }
}
