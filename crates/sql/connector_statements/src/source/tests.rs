use proptest::prelude::*;

use crate::source::{
    Alteration, DATABASE_OPTIONS, DatabaseSource, MIRROR_OPTIONS, Promotion, SnapshotMode, SourceDefinition,
    SourceInput, SourceKind, SourceStatement, TableName, TableSelection,
};

const POSTGRES: SourceKind = SourceKind {
    names: &["postgres", "postgresql"],
    address: ("connection", "host=db"),
    options: &[DATABASE_OPTIONS, &["slot"]],
    input: SourceInput::Tables,
    upstream_objects: None,
};
const KINDS: &[SourceKind] = &[
    POSTGRES,
    SourceKind { names: &["mysql"], options: &[DATABASE_OPTIONS], ..POSTGRES },
    SourceKind {
        names: &["kurrentdb"],
        options: &[&["connection"], MIRROR_OPTIONS],
        input: SourceInput::Mirrored,
        ..POSTGRES
    },
];

const SHOP: &str = "CREATE SOURCE shop FROM POSTGRES (
    connection = 'postgresql://ann:s3cret@db:5432/shop?sslmode=require',
    tables = 'orders, crm.\"Key Accounts\" (id, \"Größe\") WHERE (note <> ''it''''s (odd)''), audit.*',
    mask = 'crm.people.email', outbox = 'public.outbox', snapshot never, partitions = 3)";

pub(crate) fn parse(text: &str) -> DatabaseSource {
    DatabaseSource::of(&SourceDefinition::parse(text, KINDS).expect("the statement is right"))
        .expect("it reads a database")
}

fn fault(text: &str) -> String {
    let error = SourceStatement::parse(text, KINDS).expect_err("the statement is wrong");
    format!("{:?}: {error}", error.position)
}

fn name(schema: &str, table: &str) -> TableName {
    TableName { schema: schema.into(), table: table.into() }
}

#[test]
fn definition_text_round_trips() {
    let shop = parse(SHOP);
    assert_eq!(parse(&shop.text()), shop);
    assert_eq!((shop.snapshot, shop.partitions, shop.slot.as_str()), (SnapshotMode::Never, 3, "daybook_shop"));
    let accounts = shop.selection(&name("crm", "Key Accounts")).expect("it is listed");
    assert_eq!(accounts.columns, ["id", "Größe"]);
    assert_eq!(accounts.filter.as_deref(), Some("note <> 'it''s (odd)'"));
    assert!(shop.takes(&name("audit", "anything")) && !shop.takes(&name("crm", "people")));
    assert_eq!(shop.topic_of(&name("crm", "Key Accounts")), "shop.crm.Key_Accounts");
}

#[test]
fn a_kind_is_found_in_the_given_list() {
    assert!(parse("CREATE SOURCE s FROM PostgreSQL (connection 'x')").text().contains("FROM POSTGRES ("));
    assert_eq!(SourceDefinition::from_options("s", [("connection", "x".to_owned())], KINDS).unwrap().kind, POSTGRES);
    assert!(fault("CREATE SOURCE s FROM KAFKA ()").contains("The kinds are POSTGRES, MYSQL and KURRENTDB. Debezium"));
}

#[test]
fn displayed_definitions_have_only_the_host() {
    assert!(parse(SHOP).shown().contains("'postgresql://db:5432/****'"));
}

#[test]
fn a_new_address_needs_the_stored_password_again() {
    let source = parse("CREATE SOURCE s FROM POSTGRES (connection = 'host=a', password = 's3cret')");
    let set = |options: &[(&str, &str)]| {
        let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        source.altered(&crate::source::Alteration::Set(options.collect()))
    };

    for refused in [("connection", "host=b"), ("connection_env", "B")] {
        assert!(set(&[refused]).expect_err("the password is missing").message.ends_with("again: password"));
    }
    assert!(set(&[("connection", "host=b"), ("password", "s3cret")]).is_ok() && set(&[("tables", "t")]).is_ok());
}

#[test]
fn tables_are_added_and_dropped() {
    let shop = parse(SHOP);
    let alter = |source: &DatabaseSource, what: &str| {
        let statement =
            SourceStatement::parse(&format!("ALTER SOURCE shop {what}"), KINDS).expect("the statement is right");
        let SourceStatement::Alter { alteration, .. } = statement else { panic!("it alters") };
        source.altered(&alteration)
    };
    let more = alter(&shop, "ADD TABLE invoices (id) WHERE (paid)").expect("it can be added");
    assert_eq!(more.tables.last().expect("it is there").to_string(), "public.invoices (id) WHERE (paid)");
    let again = alter(&more, "ADD TABLE invoices").expect("the table can be added again");
    assert_eq!(again.tables.len(), more.tables.len());
    let less = alter(&again, "DROP TABLE invoices;").expect("it can be dropped");
    assert_eq!(less.tables, shop.tables);
    let error = alter(&less, "DROP TABLE invoices").expect_err("it is gone");
    assert!(error.to_string().contains("does not list the table public.invoices"), "{error}");
    let paused = alter(&less, "PAUSE").expect("it can be paused");
    assert!(paused.paused && !alter(&paused, "RESUME").expect("the source can resume").paused);
    assert!(alter(&less, "SET (slot = 'x')").is_err());
    let copied =
        alter(&alter(&less, "COPY TABLE orders").expect("it is taken"), "COPY TABLE orders").expect("and again");
    assert_eq!(copied.copied_again, [name("public", "orders"), name("public", "orders")]);
    assert!(alter(&less, "COPY TABLE invoices").expect_err("it isn't taken").hint.is_some());
    assert_eq!(alter(&less, "SET (heartbeat_interval_ms = 0)").expect("it is legal").heartbeat_interval_ms, 0);
}

#[test]
fn an_outbox_alone_takes_no_tables() {
    let source = parse("CREATE SOURCE s FROM POSTGRES (connection = 'host=db', outbox = 'outbox')");
    assert!(source.tables.is_empty() && !source.takes(&name("public", "orders")));
    let all = parse("CREATE SOURCE s FROM POSTGRES (connection = 'host=db', outbox = 'outbox', tables = '*')");
    assert!(all.takes(&name("public", "orders")) && !all.takes(&name("public", "outbox")));
}

#[test]
fn faults_are_named_with_their_position() {
    let cases = [
        ("CREATE SOURCE s FROM ORACLE ()", "Some(22): \"oracle\" is not a kind of source"),
        ("CREATE SOURCE s FROM MYSQL (connection 'x', slot 'y')", "no option slot. The options for MYSQL"),
        ("CREATE SOURCE s FROM MYSQL (connection 'x', mask_env 'y')", "no option mask_env"),
        ("CREATE SOURCE s FROM MYSQL (connection 'x', tables 'y') FOR SCHEMAS (a)", "cannot be combined"),
        ("CREATE SOURCE s FROM KURRENTDB (connection 'x') FOR ALL TABLES", "KURRENTDB has no tables"),
        ("CREATE SOURCE s FROM POSTGRES ()", "Some(22): a source needs the option connection. connection = "),
        ("CREATE SOURCE s FROM POSTGRES (conection = 'x')", "Some(32): a source has no option conection. The options"),
        ("CREATE SOURCE s FROM POSTGRES (connection 'x', partitions 0)", "partitions must be an integer from 1 to"),
        ("CREATE SOURCE s FROM POSTGRES (connection 'x', tables 'a b')", "tables: syntax error at or near \"b\""),
        ("CREATE SOURCE s FROM POSTGRES (connection 'x', connection 'y')", "Some(48): the option connection is given"),
        ("CREATE SOURCE s FROM POSTGRES (connection 'x', slot 'Ä')", "'Ä' is not a valid slot name"),
        ("ALTER SOURCE s STOP", "Some(16): syntax error at or near \"STOP\". expected ADD TABLE, DROP TABLE"),
        ("DROP SOURCE s t", "expected the end"),
    ];
    for (text, expected) in cases {
        assert!(fault(text).contains(expected), "{text}: {}", fault(text));
    }
    assert_eq!(
        SourceStatement::parse("drop source if exists \"S\"", KINDS),
        Ok(SourceStatement::Drop { name: "S".into(), if_exists: true })
    );
    let pause = SourceStatement::Alter { name: "s".into(), alteration: Alteration::Pause };
    assert_eq!(SourceStatement::parse("ALTER SOURCE s PAUSE", KINDS), Ok(pause));
}

#[test]
fn the_for_clause_selects_tables() {
    for (rest, expected) in [
        (") FOR SCHEMAS (a, \"B c\")", "a.*, \"B c\".*"),
        (", outbox 'o') FOR ALL TABLES", "*.*"),
        (", tables 't') FOR ALL TABLES", "t"),
    ] {
        let source = parse(&format!("CREATE SOURCE s FROM POSTGRES (connection 'x'{rest}"));
        assert_eq!(source.options().text("tables"), Some(expected));
    }
}

#[test]
fn neither_a_statement_nor_the_configuration_undoes_a_promotion() {
    let declare = |kind: &str| {
        SourceDefinition::from_options("s", [("from", kind.to_owned()), ("connection", "x".to_owned())], KINDS).unwrap()
    };
    let declared = declare("kurrentdb");
    let promote = |force| Alteration::Promote { force };

    let paused = declared.altered(&Alteration::Pause).unwrap();
    let requested = paused.altered(&promote(false)).unwrap();
    assert_eq!((requested.paused, requested.promotion), (false, Promotion::Requested));
    assert_eq!(requested.altered(&Alteration::Resume).unwrap(), declared);

    let done = requested.altered(&promote(true)).unwrap();
    assert_eq!(done.altered(&promote(false)).unwrap().promotion, Promotion::Done);
    assert!(done.altered(&Alteration::Resume).is_err());
    assert!(declare("mysql").altered(&promote(false)).is_err());

    for stored in [paused, requested, done] {
        assert_eq!(SourceDefinition::parse(&stored.text(), KINDS).unwrap().with_options_of(&declared).unwrap(), stored);
        assert!(stored.with_options_of(&declare("mysql")).is_err());
    }
}

proptest! {
    #[test]
    fn no_text_is_too_odd_to_be_read_back(schema in "\\PC{1,8}", table in "\\PC{1,8}", columns in proptest::collection::vec("[a-zA-Z \"ö]{1,5}", 0..3)) {
        prop_assume!(!schema.contains('\0') && !table.contains('\0'));
        let selection = TableSelection { columns, ..TableSelection::of(name(&schema, &table)) };
        let listed = selection.to_string().replace('\'', "''");
        let source = parse(&format!("CREATE SOURCE s FROM POSTGRES (connection = 'host=db', tables = '{listed}')"));
        prop_assert_eq!(&source.tables, &[selection]);
        prop_assert_eq!(parse(&source.text()), source);
    }

    #[test]
    fn no_text_makes_it_panic(text in "\\PC*") {
        let _ = SourceStatement::parse(&text, KINDS);
        let _ = SourceStatement::parse(&format!("CREATE SOURCE s FROM POSTGRES (connection = '{text}', tables = '{text}', mask '{text}')"), KINDS);
    }
}

#[test]
fn only_a_new_mask_of_a_captured_table_has_a_notice() {
    let with =
        |mask: &str| parse(&format!("CREATE SOURCE s FROM POSTGRES (connection = 'x', tables = 't', mask = '{mask}')"));
    let notices = with("t.a, t.b, other.c").new_mask_notices(&with("t.a"), |table| Some(with("").topic_of(table)));
    assert_eq!(notices.len(), 1);
    assert!(notices[0].contains("t.b remain readable in topic s.public.t"), "{notices:?}");
}

#[test]
fn inquiries_are_read() {
    use crate::source::{InquiryAction, SourceInquiry};

    let read = |text: &str| {
        let tokens = daybook_text::tokenize(text).expect("the text has valid tokens");
        SourceInquiry::read(daybook_text::TokenCursor::new(text, &tokens)).map(|read| read.map(|read| read.action))
    };
    let timeout = Some(std::time::Duration::from_millis(5));
    assert_eq!(read("wait for source s timeout 5"), Ok(Some(InquiryAction::Wait { timeout })));

    let tables = Vec::from(["a", "b.repair"].map(|name| TableName::parse(name).expect("the name is valid")));
    assert_eq!(
        read("VERIFY SOURCE s TABLE a, b.repair REPAIR"),
        Ok(Some(InquiryAction::Verify { tables, repairs: true }))
    );
    assert_eq!(read("VERIFY SINK s"), Ok(None));
    for wrong in ["WAIT FOR SOURCE s TIMEOUT -1", "VERIFY SOURCE s TABLE", "VERIFY SOURCE s TABLE a,", "VERIFY SOURCE"]
    {
        assert!(read(wrong).is_err(), "{wrong}");
    }
}
