//! The rules of apply. After every command, a state that is restored from the checkpoints must equal the original.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_command::{ChangeSubject, NewVersion, RegistryRevision, SubjectChange, SubjectRefusal, SubjectSettings};
use daybook_types::{Lsn, Schema, SchemaId, SchemaKey, SchemaReference, SchemaType, SchemaVersion, TimestampMs};
use uuid::Uuid;

use crate::subject::{Subjects, WHOLE_REGISTRY};

#[derive(Default)]
struct Checked {
    state: Subjects,
    store: BTreeMap<Bytes, Option<Bytes>>,
}

impl Checked {
    fn apply(&mut self, subject: &str, change: SubjectChange) -> Result<Option<i32>, SubjectRefusal> {
        self.apply_at(self.state.revision.0, subject, change)
    }

    fn apply_at(&mut self, read_at: u64, subject: &str, change: SubjectChange) -> Result<Option<i32>, SubjectRefusal> {
        let command = ChangeSubject { subject: subject.to_owned(), read_at: RegistryRevision(read_at), change };
        let answer = self.state.change(&command, Lsn(self.state.revision.0), TimestampMs(7));

        self.store.extend(self.state.take_changes());
        let mut restored = Subjects::default();
        for (key, value) in self.store.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))) {
            restored.restore(key, value).unwrap();
        }
        assert_eq!(restored, self.state);

        Ok(answer?.map(|added| added.id.0))
    }
}

/// All schemas have the same hash.
fn register(version: i32, id: Option<i32>, text: &str, uses: &[&str]) -> SubjectChange {
    let reference =
        |name: &&str| SchemaReference { name: (*name).into(), subject: (*name).into(), version: SchemaVersion(1) };
    let schema = Schema { references: uses.iter().map(reference).collect(), ..Schema::new(SchemaType::Avro, text) };
    let version = SchemaVersion(version);
    let id = id.map(SchemaId);
    SubjectChange::Register(NewVersion { version, id, guid: Uuid::max(), schema: schema.into() })
}

fn delete_first(is_permanent: bool) -> SubjectChange {
    SubjectChange::Delete { versions: vec![SchemaVersion(1)], is_permanent }
}

#[test]
fn a_decision_is_refused_if_its_subject_or_the_defaults_have_changed() {
    let mut all = Checked::default();
    assert_eq!(all.apply_at(0, "a", register(1, None, "x", &[])), Ok(Some(1)));
    assert_eq!(all.apply_at(0, "a", register(2, None, "y", &[])), Err(SubjectRefusal::Outdated));
    assert_eq!(all.apply_at(0, "b", register(1, None, "x", &[])), Ok(Some(1)));

    let settings = SubjectSettings { normalizes: Some(true), ..Default::default() };
    all.apply(WHOLE_REGISTRY, SubjectChange::Configure(settings)).unwrap();
    assert_eq!(all.apply_at(2, "a", register(2, None, "y", &[])), Err(SubjectRefusal::Outdated));

    all.apply("a", delete_first(true)).unwrap();
    assert_eq!(all.apply_at(3, "a", register(2, None, "y", &[])), Err(SubjectRefusal::Outdated));
}

#[test]
fn an_id_keeps_its_meaning_when_its_references_are_deleted_and_replaced() {
    let mut all = Checked::default();
    all.apply("part", register(1, None, "old", &[])).unwrap();
    all.apply("whole", register(1, None, "whole", &["part"])).unwrap();
    let original = all.state.registered(SchemaId(2)).unwrap();

    for is_permanent in [false, true] {
        let refusal = SubjectRefusal::Referenced { version: SchemaVersion(1), by: SchemaId(2) };
        assert_eq!(all.apply("part", delete_first(is_permanent)), Err(refusal));
        all.apply("whole", delete_first(is_permanent)).unwrap();
        all.apply("part", delete_first(is_permanent)).unwrap();
        assert_eq!(all.state.subject_has("whole", SchemaId(2)), !is_permanent);
    }

    assert_eq!(all.apply("part", register(1, None, "new", &[])), Ok(Some(3)));
    assert_eq!(all.apply("whole", register(1, None, "whole", &["part"])), Ok(Some(4)));
    assert_eq!(all.state.id_of(&SchemaKey::Guid(original.guid)), Some(SchemaId(2)));
    assert_eq!(all.state.registered(SchemaId(2)), Some(original));
}

#[test]
fn imports_neither_replace_nor_exhaust_ids() {
    let mut all = Checked::default();
    all.apply("a", register(5, Some(i32::MAX), "x", &[])).unwrap();
    all.apply("a", register(2, Some(1), "x", &[])).unwrap();

    assert_eq!(all.apply("b", register(1, Some(1), "y", &[])), Err(SubjectRefusal::IdUnavailable { id: SchemaId(1) }));
    assert_eq!(all.apply("b", register(1, None, "y", &[])), Ok(Some(2)));
    assert_eq!(all.state.id_of(&SchemaKey::Latest("a".into())), Some(SchemaId(i32::MAX)));
}

#[test]
fn the_first_registration_in_a_subject_outlasts_its_deletion() {
    let mut all = Checked::default();
    all.apply("shop.b", register(1, None, "x", &[])).unwrap();
    all.apply("shop.a", register(1, None, "x", &[])).unwrap();
    all.apply("other", register(1, None, "y", &[])).unwrap();
    all.apply("shop.a", delete_first(true)).unwrap();
    all.apply("shop.b", delete_first(true)).unwrap();
    all.apply("shop.a", register(1, None, "x", &[])).unwrap();

    let found = ["shop.a", "shop.b", "shop.*", "shop.", "other", "o*"]
        .map(|pattern| all.state.first_registration(SchemaId(1), pattern).map(|lsn| lsn.0));
    assert_eq!(found, [Some(1), Some(0), Some(0), None, None, None]);
}
