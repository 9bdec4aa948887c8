//! Tables read each record with the schema that wrote it.

use std::sync::Arc;

use daybook_command::{
    ChangeSubject, CreateDefinition, DefinitionKind, NewVersion, Outcome, RegistryRevision, SubjectChange,
};
use daybook_handle::PartitionCut;
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{Schema, SchemaType, SchemaVersion, TimestampMs, TopicId};

use super::decoding::rows;
use super::log::Log;
use crate::{CreateTable, Relation, TableDefinition, with_schema_ids};

fn record_of(names: &[&str]) -> String {
    let fields =
        Vec::from_iter(names.iter().map(|name| format!(r#"{{"name": "{name}", "type": "int", "default": 1}}"#)));
    format!(r#"{{"type": "record", "name": "Order", "fields": [{}]}}"#, fields.join(", "))
}

/// Avro writes a small number as one byte.
fn avro(id: u8, numbers: &[u8]) -> Vec<u8> {
    [0, 0, 0, 0, id].into_iter().chain(numbers.iter().map(|number| 2 * number)).collect()
}

impl Log {
    fn change(&mut self, subject: &str, change: SubjectChange) {
        let change = ChangeSubject { subject: subject.to_owned(), read_at: RegistryRevision(u64::MAX), change };
        let outcome = self.apply(change.into());
        assert!(matches!(outcome, Outcome::ChangeSubject(Ok(_))), "{outcome:?}");
    }

    /// The ids must be used in order. Each is also the version.
    fn register(&mut self, subject: &str, id: u8, text: &str) {
        let guid = TopicId::from_bytes([id; 16]).0;
        let schema = Arc::new(Schema::new(SchemaType::Avro, text));
        self.change(
            subject,
            SubjectChange::Register(NewVersion { version: SchemaVersion(id.into()), id: None, guid, schema }),
        );
    }

    fn write(&mut self, key: &[u8], value: &[u8]) {
        let mut batch = BatchBuilder::new(Compression::None);
        batch.push(TimestampMs(0), Some(key), Some(value), &[]);
        self.append_batch("t", 0, batch.build().unwrap());
    }

    fn define(&mut self, name: &str, rest: &str) -> TableDefinition {
        let create = CreateTable::parse(&format!("CREATE TABLE {name} {rest}")).unwrap();
        let create = with_schema_ids(&create, &self.shard, &|_| Ok(())).unwrap();
        let create = if create.has_columns() { create } else { create.infer(&self.shard).unwrap().statement };
        let text = create.text().to_owned();

        self.apply(
            CreateDefinition { kind: DefinitionKind::Table, name: name.to_owned(), text, uses: Vec::new() }.into(),
        );
        TableDefinition { created: self.shard.definitions().get(name).unwrap().created, ..create.definition }
    }

    /// The rows, and then the reasons for the other records.
    fn read(&self, table: &TableDefinition) -> Vec<String> {
        let id = self.partition("t", 0);
        let cut = self.shard.cut();
        let chunks = self.shard.visible(id, &PartitionCut::default(), cut.partition(id).unwrap());
        let records: Vec<_> = chunks.flat_map(|chunk| chunk.unwrap().records).collect();

        let decoded = Relation::table(table.clone()).decoder(&self.shard).unwrap().decode(&records, id).unwrap();
        rows(&decoded).into_iter().chain(decoded.rejected.into_iter().map(|rejected| rejected.reason)).collect()
    }
}

#[test]
fn rows_do_not_depend_on_when_they_are_read() {
    const UNKNOWN: &str = "schema 2 was not registered in the subject \"t-value\" when the record was written";
    let mut log = Log::new(&[("t", 1)]);
    log.register("t-value", 1, &record_of(&["id", "units", "price"]));
    let table = log.define("format", "FROM TOPIC t -- no format");

    log.write(b"", &avro(1, &[1, 3, 40]));
    log.write(b"", &avro(2, &[2, 40, 5]));
    assert_eq!(log.read(&table), ["1|3|40", UNKNOWN]);

    log.register("t-value", 2, &record_of(&["id", "price", "discount"]));
    log.write(b"", &avro(2, &[3, 40, 5]));
    log.register("other", 3, "\"int\"");
    for is_permanent in [false, true] {
        log.change("t-value", SubjectChange::Delete { versions: vec![SchemaVersion(1)], is_permanent });
        assert_eq!(log.read(&table), ["1|3|40", "3|1|40", UNKNOWN]);
    }

    let later = log.define("later", "(id INT, discount INT) FROM TOPIC t FORMAT AVRO;");
    assert_eq!(log.read(&later), ["1|1", "2|5", "3|5"]);
    let create = CreateTable::parse("CREATE TABLE x FROM TOPIC t FORMAT AVRO SCHEMA ID 3").unwrap();
    assert!(with_schema_ids(&create, &log.shard, &|_| Ok(())).is_err());
}

#[test]
fn only_the_schemas_of_the_subject_decode_records() {
    const OTHER: &str = "schema 1 was not registered in the subject \"t-value\" when the record was written";
    let mut log = Log::new(&[("t", 1)]);
    log.register("payroll", 1, &record_of(&["id", "bonus"]));
    log.register("t-value", 2, &record_of(&["id"]));
    log.write(b"", &avro(1, &[1, 9]));
    log.write(b"", &avro(2, &[2]));

    let table = log.define("own", "(id INT) FROM TOPIC t FORMAT AVRO");
    assert_eq!(log.read(&table), ["2", OTHER]);
    let chosen = log.define("chosen", "(id INT) FROM TOPIC t FORMAT AVRO SUBJECT 'pay*'");
    assert_eq!(log.read(&chosen)[0], "1");
    let keyed = log.define("keyed", "(id INT FROM KEY '$.id') FROM TOPIC t KEY FORMAT AVRO FORMAT AVRO");

    // A view has already rejected the first record, so a registration can count only for later ones.
    log.register("t-value", 1, &record_of(&["id", "bonus"]));
    log.write(b"", &avro(1, &[3, 9]));
    assert_eq!(log.read(&table), ["2", "3", OTHER]);

    log.write(&avro(1, &[4, 9]), &avro(2, &[4]));
    assert!(log.read(&keyed).last().unwrap().contains("schema 1 was not registered in the subject \"t-key\""));
}

#[test]
fn keys_have_schemas_too() {
    for key in ["\"int\"".to_owned(), record_of(&["orderId"])] {
        let mut log = Log::new(&[("t", 1)]);
        log.register("t-key", 1, &key);
        log.register("t-value", 2, &record_of(&["price"]));
        log.write(&avro(1, &[7]), &avro(2, &[40]));
        log.write(b"7", &avro(2, &[40]));

        let table = log.define("t", "FROM TOPIC t KEY FORMAT AVRO FORMAT AVRO ENVELOPE UPSERT");
        assert_eq!(table.primary_key, [0]);
        assert_eq!(log.read(&table), ["7|40", "key: the value does not begin with a schema id"]);
    }
}

#[test]
fn a_prefix_is_never_guessed() {
    let mut log = Log::new(&[("t", 1)]);
    let list = r#"{"type": "array", "items": "int"}"#;
    let schema = format!(
        r#"{{"type": "record", "name": "R", "fields": [{{"name": "a", "type": "int"}}, {{"name": "b", "type": {list}}}]}}"#
    );
    log.write(b"", &[0, 6, 5, 6, 7, 8, 1, 9, 0].map(|number| 2 * number));
    log.write(b"", &avro(4, &[1, 0]));

    let plain = log.define("plain", &format!("FROM TOPIC t FORMAT AVRO SCHEMA '{schema}'"));
    assert_eq!(
        log.read(&plain),
        ["0|[5, 6, 7, 8, 1, 9]", "the value does not match the Avro schema: 5 bytes are left over"]
    );

    let prefixed = log.define("prefixed", &format!("FROM TOPIC t FORMAT AVRO SCHEMA '{schema}' PREFIX 4"));
    assert_eq!(log.read(&prefixed), ["1|[]", "the value has the schema id 201985038, but the table declares PREFIX 4"]);
}
