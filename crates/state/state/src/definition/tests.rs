use daybook_command::{AlterDefinition, CreateDefinition, DefinitionKind, DefinitionRefusal, DropDefinition};
use daybook_types::{Lsn, TimestampMs};
use proptest::prelude::*;

use crate::definition::{Definition, Definitions};

fn create(definitions: &mut Definitions, name: &str, uses: &[&str]) -> Result<(), DefinitionRefusal> {
    let create = CreateDefinition {
        kind: DefinitionKind::View,
        name: name.into(),
        text: format!("CREATE VIEW {name}"),
        uses: uses.iter().map(|&name| name.into()).collect(),
    };
    definitions.create(&create, Lsn(7), TimestampMs(70))
}

fn drop(definitions: &mut Definitions, name: &str, cascade: bool) -> Result<Vec<String>, DefinitionRefusal> {
    definitions.drop(&DropDefinition { kind: DefinitionKind::View, name: name.into(), cascade })
}

fn chain() -> Definitions {
    let mut definitions = Definitions::default();
    create(&mut definitions, "a", &[]).expect("it is new");
    create(&mut definitions, "b", &["a"]).expect("it is new");
    create(&mut definitions, "c", &["a", "b"]).expect("it is new");
    definitions
}

#[test]
fn names_are_unique_and_dependencies_must_exist() {
    let mut definitions = chain();
    let exists = DefinitionRefusal::Exists { kind: DefinitionKind::View, name: "a".into() };
    assert_eq!(create(&mut definitions, "a", &[]), Err(exists));
    let unknown = DefinitionRefusal::Unknown { name: "x".into() };
    assert_eq!(create(&mut definitions, "d", &["a", "x"]), Err(unknown));
    assert_eq!(definitions.all().count(), 3);
}

#[test]
fn a_definition_is_dropped_only_with_its_dependents() {
    let mut definitions = chain();
    let refusal = drop(&mut definitions, "a", false).expect_err("it is used");
    assert_eq!(refusal, DefinitionRefusal::Used { name: "a".into(), by: vec!["b".into(), "c".into()] });
    assert!(refusal.to_string().contains("\"b\", \"c\""), "{refusal}");
    assert_eq!(drop(&mut definitions, "c", false), Ok(vec!["c".into()]));
    assert_eq!(drop(&mut definitions, "a", true), Ok(vec!["a".into(), "b".into()]));
    assert_eq!(drop(&mut definitions, "a", true), Err(DefinitionRefusal::Unknown { name: "a".into() }));
    assert_eq!(definitions, Definitions::default());
}

#[test]
fn a_drop_must_name_the_kind() {
    let mut definitions = chain();
    let drop = DropDefinition { kind: DefinitionKind::Table, name: "a".into(), cascade: true };
    let other = DefinitionRefusal::OtherKind { kind: DefinitionKind::View, name: "a".into() };
    assert_eq!(definitions.drop(&drop), Err(other));
}

#[test]
fn circular_definitions_are_refused() {
    let mut definitions = chain();
    let mut alter = AlterDefinition {
        kind: DefinitionKind::View,
        name: "a".into(),
        text: "CREATE VIEW a AS SELECT 2".into(),
        uses: vec!["c".into()],
    };
    assert_eq!(definitions.alter(&alter, Lsn(9)), Err(DefinitionRefusal::Circular { name: "a".into() }));
    alter.uses = vec!["a".into()];
    assert_eq!(definitions.alter(&alter, Lsn(9)), Err(DefinitionRefusal::Circular { name: "a".into() }));
    alter.uses.clear();
    assert_eq!(definitions.alter(&alter, Lsn(9)), Ok(()));
    let altered = definitions.get("a").expect("it is there");
    assert_eq!((altered.created, altered.altered, altered.text.as_str()), (Lsn(7), Lsn(9), alter.text.as_str()));
}

proptest! {
    #[test]
    fn a_definition_reads_back(text in ".*", uses in proptest::collection::vec(".*", 0..4), kind in 0..3_usize,
                               created: u64, at: i64, altered: u64, owner: Option<String>) {
        let definition = Definition {
            uses,
            owner,
            created_at: TimestampMs(at),
            altered: Lsn(altered),
            ..Definition::new(DefinitionKind::ALL[kind], "name".into(), text, Lsn(created))
        };
        let bytes = definition.encode();
        prop_assert_eq!(Definition::decode("name".into(), bytes.clone()), Ok(definition));
        for end in 0..bytes.len() {
            prop_assert!(Definition::decode("name".into(), bytes.slice(..end)).is_err());
        }
    }
}
