//! The options that say where a sink has its rows and its position.

use daybook_connector_statements::sink::SinkOptions;

use crate::progress::location_hash;

#[test]
fn the_stored_hash_of_a_location_keeps_its_input() {
    let options = [("connection", "host=db"), ("table", "t"), ("schema", "shop"), ("overwrite", "true")];
    let options = SinkOptions::from_iter(options.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let hash = |text: &str| xxhash_rust::xxh3::xxh3_64(text.as_bytes());

    let declared = [(0, "connection"), (1, "database"), (5, "table"), (7, "schema")];
    assert_eq!(location_hash(&declared, &options), hash(r#"["host=db",null,null,null,null,"t",null]shop"#));
    assert_eq!(location_hash(&[], &options), hash("[null,null,null,null,null,null,null]"));
}
