//! The log stores a hash of the options that say where a sink has its rows. If a kind of target added, removed or
//! reordered such an option, its existing sinks would seem to have moved, and erasures would report an abandoned target.
//! The test is in this crate because only this crate has all kinds.

use daybook_connector_statements::sink::SinkOptions;
use daybook_node::TARGET_KINDS;
use daybook_sink_runtime::location_hash;
use xxhash_rust::xxh3::xxh3_64;

/// For each kind, the text that is hashed if a sink has all options, and if it has none.
const HASHED: [(&str, &str, &str); 8] = [
    ("clickhouse", r#"["database","table","http://db"]"#, "[null,null,null]"),
    ("files", "[]", "[]"),
    ("iceberg", r#"["table"]"#, "[null]"),
    ("kafka", "[]", "[]"),
    ("opensearch", r#"["index","http://db"]"#, "[null,null]"),
    ("postgres", r#"["host=db","table","schema"]"#, "[null,null,null]"),
    ("redis", r#"["prefix","stream","http://db"]"#, "[null,null,null]"),
    ("webhook", r#"["http://db"]"#, "[null]"),
];

#[test]
fn each_kind_of_target_keeps_the_stored_hash_of_its_location() {
    for kind in TARGET_KINDS {
        let name = kind.names[0];
        let (_, with_all, with_none) = HASHED.into_iter().find(|(listed, ..)| *listed == name).expect(name);
        let all = [kind.options, kind.connection_options().as_slice()].concat();

        for (given, hashed) in [(all, with_all), (Vec::new(), with_none)] {
            let options = SinkOptions::from_iter(given.into_iter().map(|option| (option, value_of(option))));
            assert_eq!(location_hash(kind.location_options, &options), xxh3_64(hashed.as_bytes()), "{name}: {hashed}");
        }
    }
}

/// Each option has another value, so that their order affects the hash.
fn value_of(option: &str) -> &str {
    match option {
        "connection" => "host=db",
        "url" => "http://db",
        _ => option,
    }
}
