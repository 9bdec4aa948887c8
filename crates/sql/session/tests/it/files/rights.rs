//! Which paths can be used, and by which users.

use std::os::unix::fs::symlink;

use daybook_auth::PutUser;

use super::Lake;
use crate::harness::Node;
use crate::privileges::{outcome, user};

fn read(path: &str) -> String {
    format!("SELECT * FROM read_csv('{path}')")
}

fn write(path: &str) -> String {
    format!("COPY (SELECT 1 AS id) TO '{path}' (FORMAT parquet)")
}

#[tokio::test]
async fn no_path_leaves_the_allowed_directory() {
    let mut lake = Lake::start().await;
    let data = lake.parent.path().join("data");
    std::fs::write(data.join("secret.csv"), "id\n1\n").unwrap();
    lake.put("in/a.csv", "id\n1\n");
    symlink(&data, lake.path("directory")).unwrap();
    symlink(data.join("secret.csv"), lake.path("in/file.csv")).unwrap();

    let absolute = data.join("secret.csv");
    let through_root = lake.path("../data/secret.csv");
    for path in [
        "../data/secret.csv",
        "in/../../data/secret.csv",
        absolute.to_str().unwrap(),
        through_root.to_str().unwrap(),
        "directory/secret.csv",
        "in/file.csv",
        "in/_daybook/commits/1",
    ] {
        assert_eq!(lake.client.error(&read(path)).await.sqlstate, "42501", "{path}");
        assert_eq!(lake.client.error(&write(path)).await.sqlstate, "42501", "{path}");
    }
    for pattern in ["in", "in/*", "*/secret.csv", "directory/*", "**/secret.csv", "*/../*/*"] {
        assert_eq!(lake.client.error(&read(pattern)).await.sqlstate, "42501", "{pattern}");
    }
    for (path, sqlstate) in
        [("in/.*/.*/data/*", "58P01"), ("https://example.com/a.csv", "0A000"), ("s3://a/b", "22023")]
    {
        assert_eq!(lake.client.error(&read(path)).await.sqlstate, sqlstate, "{path}");
    }
    assert_eq!(std::fs::read_to_string(absolute).unwrap(), "id\n1\n");
}

#[tokio::test]
async fn local_files_need_a_directory_apart_from_the_data() {
    let without = Node::start().await;
    let mut around = Lake::with_options(|options| {
        options.files.policy.directory.as_mut().unwrap().pop();
    })
    .await;

    for statement in [read("data/a.csv"), write("data/a.parquet")] {
        assert!(without.client().error(&statement).await.message.contains("does not allow local files"));
        assert!(around.client.error(&statement).await.message.contains("overlaps the data"));
    }
}

#[tokio::test]
async fn a_connection_for_the_role_of_the_server_allows_no_local_file() {
    let mut lake = Lake::with_options(|options| options.files.policy.may_use_aws_role = true).await;
    lake.put("shop/a.csv", "id\n1\n");
    lake.client.done("CREATE CONNECTION cloud TO FILES (reads = '*')").await;
    lake.client.done("CREATE CONNECTION shop TO FILES (reads = 'shop/*')").await;

    let read_with = |name: &str| format!("SELECT * FROM read_csv('shop/a.csv', connection => '{name}')");
    assert_eq!(lake.client.error(&read_with("cloud")).await.sqlstate, "42809");
    assert_eq!(lake.client.rows(&read_with("shop")).await, ["1"]);
}

#[tokio::test]
async fn other_users_need_a_connection_that_allows_the_path() {
    let mut lake = Lake::start().await;
    let administrator = PutUser { administrator: Some(true), ..PutUser::new("admin") };
    lake.node.sql.access().internal().put_user(administrator).await.unwrap();
    ["shop/in/a.csv", "shop/other.csv", "shopping/a.csv"].iter().for_each(|name| lake.put(name, "id\n1\n"));
    lake.client.done("CREATE TABLE private (id int)").await;
    lake.client.done("CREATE CONNECTION shop TO FILES (reads = 'shop/in/*', targets = 'shop/out/*')").await;
    lake.client.done("CREATE CONNECTION cloud TO FILES (endpoint = 'http://host', reads = '*')").await;

    let read_with = |path: &str| format!("SELECT * FROM read_csv('{path}', connection => 'shop')");
    let write_with = |path: &str| format!("COPY (SELECT 1 AS id) TO '{path}' (FORMAT parquet, CONNECTION shop)");
    assert_eq!(outcome(user(&lake.node, "ann"), &read_with("shop/in")).await, "42501");
    assert_eq!(outcome(user(&lake.node, "ann"), &write_with("shop/out/a")).await, "42501");

    lake.client.done("GRANT USAGE ON CONNECTION shop TO ann; GRANT USAGE ON CONNECTION cloud TO ann").await;
    for (statement, expected) in [
        (read_with("shop/in"), "ok"),
        (read_with("shop/in/*.csv"), "ok"),
        (write_with("shop/out/a"), "ok"),
        (read("shop/in"), "42501"),
        (read("s3://any/file"), "42501"),
        (write("shop/out/a"), "42501"),
        (read_with("shop"), "42501"),
        (read_with("shop*/a.csv"), "42501"),
        (read_with("shop/in*"), "42501"),
        (read_with("shop/in/../other.csv"), "42501"),
        (read_with("shop/missing.csv"), "42501"),
        (read_with("shop/out/a"), "42501"),
        (write_with("shop/in/a.csv"), "42501"),
        ("COPY private TO 'shop/out/b.parquet' (CONNECTION shop)".to_owned(), "42501"),
        ("SELECT * FROM read_csv('shop/other.csv', connection => 'cloud')".to_owned(), "42809"),
    ] {
        assert_eq!(outcome(user(&lake.node, "ann"), &statement).await, expected, "{statement}");
    }

    let mut ann = user(&lake.node, "ann");
    ann.rows(&format!("PREPARE p AS {}; BEGIN; EXECUTE p", read_with("shop/in"))).await;
    lake.client.done("REVOKE USAGE ON CONNECTION shop FROM ann").await;
    assert_eq!(ann.error("EXECUTE p").await.sqlstate, "42501");
}
