//! `daybook schema`.

use crate::harness::{Server, dir};

#[test]
fn a_schema_is_registered_checked_and_kept_while_records_need_it() {
    let (data, files) = (dir(), dir());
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
    assert!(server.run(&["schema", "show", "orders-value", "1"]).contains("optional int32 price = 1;"));

    server.run(&["topic", "create", "orders"]);
    server.run_with(&["produce", "orders"], b"\0\0\0\0\x01\0\x08\x28\n");
    assert_eq!(server.run(&["schema", "delete", "orders-value"]), "orders-value: soft deleted 2 versions\n");
    server.run(&["schema", "delete", "orders-value", "2", "--permanent"]);
    assert!(server.fail(&["schema", "delete", "orders-value", "--permanent"]).contains("records in topic orders"));

    server.run(&["schema", "show", "--id", "1"]);
    server.run(&["schema", "delete", "orders-value", "--permanent", "--force"]);
    assert!(server.fail(&["schema", "show", "--id", "1"]).contains("Schema not found"));
}
