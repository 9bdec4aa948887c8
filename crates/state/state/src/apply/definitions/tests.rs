//! Ids, renames, rights and sequences. After every entry, the state is compared with one that is restored.

use daybook_command::DefinitionChange::{SetProperty, SetSequence};
use daybook_command::DefinitionKind::{Policy, Schema, Sink, Source, Table, View};
use daybook_command::state_machine::StateMachine;
use daybook_command::*;
use daybook_kv::{Options, Store};
use daybook_types::{Term, TopicId, TopicName};

use super::*;
use crate::definition::property_key;

struct Fixture {
    state: ShardState,
    kv: Arc<Store>,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let kv = Arc::new(Store::open(dir.path(), Options::default()).unwrap());
        Self { state: ShardState::empty(), kv, _dir: dir }
    }

    fn apply<C: Proposable>(&mut self, command: C) -> C::Answer {
        let entry = Entry { time: TimestampMs(9), commands: vec![command.into()] };
        let mut outcomes = self.state.apply(EntryId { term: Term(1), lsn: self.state.applied.next() }, &entry).unwrap();

        self.kv.commit(self.state.take_checkpoint().ops).unwrap();
        let restored = ShardState::restore(&self.kv).unwrap();
        assert_eq!(restored.definitions(), self.state.definitions());
        assert!(restored.derived.catalog().topics().eq(self.state.derived.catalog().topics()));

        // The shard stores partitions in another way than by these operations.
        let hashes = |state: &ShardState| {
            Vec::from_iter(state.digest().hashes().iter().copied().filter(|(kind, _)| *kind != "partitions"))
        };
        assert_eq!(hashes(&restored), hashes(&self.state));
        C::answer(outcomes.remove(0)).unwrap()
    }

    fn change<const N: usize>(&mut self, changes: [DefinitionChange; N]) -> Result<(), DefinitionRefusal> {
        self.apply(ChangeDefinitions { expected: vec![], changes: changes.into() })
    }

    fn get(&self, name: &str) -> Definition {
        Definition::clone(self.state.definitions().get(name).unwrap())
    }

    fn names(&self) -> Vec<String> {
        self.state.definitions().all().map(|each| each.name.clone()).collect()
    }
}

fn create(kind: DefinitionKind, name: &str, uses: &[&str]) -> DefinitionChange {
    let uses = uses.iter().map(|used| (*used).to_owned()).collect();
    DefinitionChange::Create(CreateDefinition { kind, name: name.into(), text: "-".into(), uses })
}

fn dropped(kind: DefinitionKind, name: &str) -> DefinitionChange {
    DefinitionChange::Drop(DropDefinition { kind, name: name.into(), cascade: false })
}

fn moved(name: &str, to: &str) -> DefinitionChange {
    DefinitionChange::Move { name: name.into(), to: to.into() }
}

fn owned(name: &str, owner: &str) -> DefinitionChange {
    DefinitionChange::SetOwner { name: name.into(), owner: Some(owner.into()), must_exist: true }
}

fn granted(name: &str, role: &str) -> DefinitionChange {
    let grantee = Grantee::Named(role.into());
    DefinitionChange::Grant { name: name.into(), grantee, privileges: vec![Privilege::Usage], must_exist: true }
}

#[test]
fn dependents_members_and_policies_follow_a_move() {
    let mut log = Fixture::new();
    log.change([create(Schema, "s.", &[]), create(Table, "s.t", &[]), create(View, "v", &["s.t"])]).unwrap();
    log.change([create(Policy, "s.t (policy p)", &["s.t"])]).unwrap();
    let before = log.get("s.t");

    log.change([moved("s.t", "s.u"), moved("s.", "z."), create(Table, "s.t", &[])]).unwrap();
    assert_eq!(log.names(), ["s.t", "v", "z.", "z.u", "z.u (policy p)"]);
    assert_eq!(log.get("z.u"), Definition { name: "z.u".into(), ..before.clone() });
    assert_eq!(log.state.definitions().by_id(before.id).unwrap().name, "z.u");
    assert_eq!(Vec::from_iter(log.get("v").renamed_inputs()), [("s.t", "z.u")]);
    assert_eq!(log.get("v").altered, before.altered);

    let used = DefinitionRefusal::Used { name: "z.u".into(), by: vec!["v".into()] };
    assert_eq!(log.change([dropped(Table, "z.u")]), Err(used));
    log.change([dropped(View, "v"), dropped(Table, "z.u")]).unwrap();
    assert_eq!(log.names(), ["s.t", "z."]);
}

#[test]
fn a_name_that_one_entry_creates_twice_gets_two_ids() {
    let mut log = Fixture::new();
    log.change([create(View, "b", &[]), moved("b", "c"), create(View, "b", &[])]).unwrap();
    assert_ne!(log.get("b").id, log.get("c").id);
}

#[test]
fn a_moved_connector_keeps_its_progress_and_refuses_late_commands() {
    let mut log = Fixture::new();
    log.change([create(Source, "a", &[]), create(Source, "b", &[]), create(Sink, "k", &[])]).unwrap();
    let step = |source: &'static str, step| AdvanceSource {
        source: source.into(),
        step,
        progress: source.into(),
        ..Default::default()
    };
    let topic =
        CreateTopic { id: TopicId::default(), name: TopicName::new("t").unwrap(), partitions: 1, configs: vec![] };
    log.apply(step("a", 1)).unwrap();
    log.apply(AdvanceMirror { source: "b".into(), step: 1, topics: vec![topic], ..Default::default() }).unwrap();
    let claim =
        UpdateSink { sink: "k".into(), created: log.get("k").created, change: SinkChange::Claim { epoch_min: 7 } };
    log.apply(claim.clone()).unwrap();

    log.change([moved("a", "x"), moved("b", "a"), moved("x", "b"), moved("k", "l")]).unwrap();
    assert!(log.state.derived.catalog().topic("t").unwrap().is_mirror_of("a"));
    assert!(matches!(log.apply(step("a", 2)), Err(AdvanceRefusal::OutOfStep { .. })));
    assert_eq!(log.apply(claim.clone()), Err(SinkRefusal::UnknownSink));
    assert_eq!(log.apply(UpdateSink { sink: "l".into(), ..claim }), Ok(8));

    let progress = log.state.derived.source_progress("b");
    assert_eq!(progress.body, "a");
    log.apply(step("b", progress.step + 1)).unwrap();
}

#[test]
fn an_owner_cannot_be_deleted_and_a_grantee_loses_its_grants() {
    let mut log = Fixture::new();
    log.apply(PutUser::new("ann")).unwrap();
    log.apply(CreateRole { name: "r".into() }).unwrap();
    let key = property_key("default", &["r", "ann"]);
    let property = SetProperty { name: PUBLIC_SCHEMA.into(), key, value: Some("-".into()), must_exist: vec![] };
    log.change([create(Table, "t", &[])]).unwrap();
    log.change([owned("t", "ann"), granted("t", "ann"), granted(PUBLIC_SCHEMA, "ann"), property]).unwrap();
    assert_eq!(log.get("t").altered, log.get("t").created);

    let refusal = log.apply(DeleteUser { name: "ann".into() }).unwrap_err();
    assert_eq!(refusal.to_string(), r#""ann" owns table "t"; run REASSIGN OWNED or DROP OWNED first"#);
    log.change([owned("t", "r")]).unwrap();
    log.apply(DeleteRole { name: "r".into() }).unwrap_err();
    log.apply(DeleteUser { name: "ann".into() }).unwrap();

    assert!(log.get("t").grants.is_empty());
    assert_eq!(log.state.definitions().public_schema(), Definitions::default().public_schema());
    for late in [owned("t", "ann"), granted("t", "ann")] {
        assert_eq!(log.change([late]), Err(DefinitionRefusal::UnknownRole { name: "ann".into() }));
    }
}

#[test]
fn a_sequence_belongs_to_its_definition() {
    let mut log = Fixture::new();
    log.change([create(Table, "t", &[])]).unwrap();
    let reserve =
        ReserveValues { definition: log.get("t").id, column: "n".into(), start: 1, increment: 2, limit: 8, count: 3 };

    let published = log.state.definitions();
    assert_eq!(log.apply(reserve.clone()), Ok(ReservedValues { first: 1, count: 3 }));
    assert_eq!(log.apply(reserve.clone()), Ok(ReservedValues { first: 7, count: 1 }));
    assert_eq!(log.apply(reserve.clone()), Err(SequenceRefusal::Exhausted { limit: 8 }));
    assert!(Arc::ptr_eq(&published, &log.state.definitions()));

    let value = Some(SequenceValue { value: i64::MIN + 1, is_called: false });
    log.change([SetSequence { name: "t".into(), column: "n".into(), value }, moved("t", "u")]).unwrap();
    let descending = ReserveValues { increment: -1, limit: i64::MIN, ..reserve.clone() };
    assert_eq!(log.apply(descending), Ok(ReservedValues { first: i64::MIN + 1, count: 2 }));

    log.change([dropped(Table, "u")]).unwrap();
    assert_eq!(log.apply(reserve), Err(SequenceRefusal::UnknownDefinition));
    assert_eq!(log.state.derived.inspect_sequences(|all| all.all().count()), 0);
}

#[test]
fn the_topic_of_a_table_has_its_own_defaults_from_the_upgrade_until_the_drop() {
    const WEEK: Option<i64> = Some(604_800_000);
    let id = |number| TopicId::from_bytes([number; 16]);
    let topic = |number, name| CreateTopic {
        id: id(number),
        name: TopicName::new(name).unwrap(),
        partitions: 1,
        configs: vec![],
    };
    let mark = |name: &str, key: &str, value: String| SetProperty {
        name: name.into(),
        key: key.into(),
        value: Some(value),
        must_exist: vec![],
    };
    // The retention and the validation of both topics.
    let settings = |fixture: &Fixture| {
        let catalog = fixture.state.derived.catalog();
        let both = ["own", "read"].map(|name| &catalog.topic(name).unwrap().settings);
        both.map(|settings| (settings.retention_ms_limit(), settings.validates_constraints))
    };

    let mut fixture = Fixture::new();
    fixture.apply(topic(1, "own")).unwrap();
    fixture.change([create(Table, "a", &[]), mark("a", OWN_TOPIC_KEY, id(1).0.to_string())]).unwrap();
    fixture.change([create(Table, "b", &[]), mark("b", KEPT_TOPIC_KEY, "read".into())]).unwrap();
    fixture.apply(topic(2, "read")).unwrap();
    assert_eq!(settings(&fixture), [(WEEK, false), (WEEK, false)]);

    fixture.apply(UpgradeRules { version: RulesVersion::SAFE_DEFAULTS }).unwrap();
    assert_eq!(settings(&fixture), [(None, true), (None, false)]);

    for (value, limit) in [(Some("5"), Some(5)), (None, None)] {
        for number in [1, 2] {
            let changes = vec![("retention.ms".to_owned(), value.map(str::to_owned))];
            fixture.apply(AlterTopicConfigs { id: id(number), changes }).unwrap();
        }
        assert_eq!(settings(&fixture), [(limit, true), (limit, false)]);
    }

    let resource = ConfigResource { kind: ResourceKind::Broker, name: String::new() };
    fixture.apply(AlterConfigs { resource, changes: vec![("log.retention.ms".into(), Some("9".into()))] }).unwrap();
    assert_eq!(settings(&fixture), [(None, true), (Some(9), false)]);

    fixture.change([dropped(Table, "a")]).unwrap();
    assert_eq!(settings(&fixture), [(Some(9), false), (Some(9), false)]);
}
