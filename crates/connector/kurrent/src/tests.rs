//! Tests the import with inputs that only KurrentDB itself produces, such as its connection strings and streams with
//! gaps in their versions. A second Daybook as the upstream cannot show these.

use daybook_command::{CreateDefinition, DefinitionKind};
use daybook_connector_api::source::SourceContext;
use daybook_connector_statements::source::SourceDefinition;
use daybook_event_store::{Direction, EventStore, NewEvent, ReadError, StreamFrom, StreamName};
use daybook_test_shard::TestShard;
use daybook_types::{StreamVersion, TimestampMs};

use crate::address::Address;
use crate::event::{AllPosition, UpstreamEvent};
use crate::import::Import;
use crate::positions::map_checkpoint;

#[test]
fn connection_strings_are_read_like_those_of_clients() {
    let address = Address::parse("esdb+discover://ann:p%3A@ss@a,[::1],b:1/?keepAliveInterval=1&TLS=False").unwrap();
    assert_eq!(address.hosts, [("a".into(), 2113), ("[::1]".into(), 2113), ("b".into(), 1)]);
    assert_eq!((address.user.as_deref(), &*address.password, address.has_tls), (Some("ann"), "p:@ss", false));
    assert!(Address::parse("kurrentdb://a").unwrap().has_tls);

    for wrong in ["a:1", "kdb://", "kdb://ann:secret", "kdb://a?tls=no", "kdb://a?tlsVerifyCert=false"] {
        assert!(Address::parse(wrong).is_err_and(|error| !error.what.contains("secret")), "{wrong}");
    }
}

fn event(prepare: u64, stream: &str, version: u64, event_type: &str) -> UpstreamEvent {
    UpstreamEvent {
        position: AllPosition { commit: 100, prepare },
        stream: stream.to_owned(),
        version: StreamVersion(version),
        created: TimestampMs(1),
        content: NewEvent {
            id: "always the same".to_owned(),
            event_type: event_type.to_owned(),
            ..NewEvent::default()
        },
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gaps_and_repeated_ids_are_imported_but_a_repeated_version_stops_the_source() {
    let shard = TestShard::start().await;
    let store = EventStore::new(shard.handle(), Default::default());
    let source = SourceDefinition::parse(
        "CREATE SOURCE s FROM KURRENTDB (connection 'x', exclude 'tmp-')",
        &[crate::KIND.source],
    )
    .unwrap();
    let create = CreateDefinition { kind: DefinitionKind::Source, name: "s".into(), text: source.text(), uses: vec![] };
    store.shard().propose(create).await.unwrap().unwrap();

    let context = SourceContext {
        source,
        store: store.clone(),
        status: Default::default(),
        catch_ups: Default::default(),
        temporary_files: Default::default(),
        comparisons: Default::default(),
    };
    let versions = async |name| {
        let page = store.read_stream(&StreamName::new(name).unwrap(), StreamFrom::Start, Direction::Forwards, 9).await;
        page.map(|page| Vec::from_iter(page.events.iter().map(|event| event.version.unwrap().0)))
    };

    let events = vec![
        event(1, "a-1", 3, "T"),
        event(2, "a-1", 7, "T"),
        event(3, "$$$stats", 0, "$metadata"),
        event(4, "$$tmp-1", 0, "$metadata"),
        event(5, "a-2", i64::MAX as u64, "$streamDeleted"),
        event(6, "a-1", 8, "T"),
    ];
    let mut import = Import::resume(&context, None).await.unwrap();
    assert_eq!(import.write(events).await, Ok(4));
    assert!(matches!(versions("a-2").await, Err(ReadError::Tombstoned { .. })));

    let mut replaced = event(6, "a-1", 8, "T");
    replaced.content.id.clear();
    for wrong in [event(8, "a-1", 9, "T"), event(8, "a-2", 5, "T"), replaced] {
        let mut import = Import::resume(&context, import.position()).await.unwrap();
        assert!(import.write(vec![event(7, "a-1", 9, "T"), wrong]).await.unwrap_err().stops);
    }
    assert!(Import::resume(&context, None).await.is_err_and(|error| error.stops));
    assert_eq!(versions("a-1").await.unwrap(), [7, 8]);

    // SQL also reads the events before a gap.
    let topic = store.shard().catalog().topic("a").unwrap().id;
    let located = |shard: &TestShard| {
        let positions = shard.handle().streams().locations(topic, b"a-1", StreamVersion(1), StreamVersion(9)).unwrap();
        Vec::from_iter(positions.iter().map(|(version, position)| (version.0, position.offset.0)))
    };
    assert_eq!(located(&shard), [(3, 0), (7, 1), (8, 3)]);

    for (there, here) in
        [("99", Some(0)), ("C:100/P:4", Some(2)), ("C:100/P:5", Some(3)), ("100", Some(4)), ("101", None)]
    {
        assert_eq!(map_checkpoint(&context, there).await.ok(), here, "{there}");
    }

    drop((context, store));
    assert_eq!(located(&TestShard::start_in(shard.stop().await).await), [(3, 0), (7, 1), (8, 3)]);
}
