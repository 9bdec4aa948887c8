//! The index against a scan of all rules, the invariants of users, and checkpoints.

use std::collections::BTreeSet;

use daybook_command::*;
use daybook_types::{RulesVersion, TimestampMs};
use proptest::prelude::*;
use proptest::sample::select;

use super::*;

fn acl() -> impl Strategy<Value = Acl> {
    (
        select(&[ResourceType::Topic, ResourceType::Group][..]),
        select(PatternType::ALL),
        "[aéè]{1,3}|\\*",
        select(&["User:a", "User:b", "User:*"][..]),
        select(&["*", "10.0.0.1", "10.0.0.2"][..]),
        select(&[Operation::All, Operation::Read, Operation::Describe, Operation::Create][..]),
        select(&[Permission::Allow, Permission::Allow, Permission::Deny][..]),
    )
        .prop_map(|(resource_type, pattern, name, principal, host, operation, permission)| Acl {
            resource_type,
            pattern,
            name,
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation,
            permission,
        })
}

fn restored(changes: &AccessChanges) -> AccessState {
    let mut state = AccessState::default();
    for (key, value) in changes.0.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))) {
        state.restore(key, value).unwrap();
    }
    state
}

proptest! {
    #[test]
    fn the_index_decides_like_a_scan(acls in prop::collection::vec(acl(), 0..60), names in prop::collection::vec("[aéè]{0,4}", 20)) {
        let mut state = AccessState::default();
        let mut changes = AccessChanges::default();
        let remove: Vec<_> = acls.iter().step_by(3).cloned().collect();
        let left: BTreeSet<_> = acls.iter().filter(|acl| !remove.contains(acl)).collect();
        state.alter_acls(&AlterAcls { remove: vec![], create: acls.clone() }, &mut changes).unwrap();
        state.alter_acls(&AlterAcls { remove, create: vec![] }, &mut changes).unwrap();
        prop_assert_eq!(&state.acls().collect::<BTreeSet<_>>(), &left);
        prop_assert_eq!(&restored(&changes), &state);

        let scan = |name: &str| [Permission::Deny, Permission::Allow].into_iter().find(|permission| left.iter().any(|acl| {
            let is_implied = acl.operation == Operation::Read && acl.permission == Permission::Allow;
            acl.permission == *permission && acl.resource_type == ResourceType::Topic && acl.covers(name)
                && acl.principal != "User:b" && acl.host != "10.0.0.2"
                && (is_implied || matches!(acl.operation, Operation::All | Operation::Describe))
        }));
        let operation = Operation::Describe;
        let resource_type = ResourceType::Topic;
        let query = AclQuery { principal: "User:a", roles: &[], restricted_as: &[], address: [10, 0, 0, 1].into(), operation, resource_type };
        let witnesses = left.iter().flat_map(|acl| [acl.name.clone(), format!("{}z", acl.name)]).chain(["z".to_owned()]);
        let names: Vec<_> = witnesses.chain(names).collect();
        for name in &names {
            prop_assert_eq!(state.acl_index().decide(query, name), scan(name), "{}", name);
        }
        let is_allowed = |name: &String| scan(name) == Some(Permission::Allow);
        prop_assert_eq!(state.acl_index().allows_any(query), names.iter().any(is_allowed));
        prop_assert_eq!(state.acl_index().allows_all(query), names.iter().all(is_allowed));
    }
}

fn administrator(name: &str) -> PutUser {
    let verifier = ScramVerifier { iterations: 4096, salt: "s".into(), stored_key: "k".into(), server_key: "v".into() };
    PutUser {
        administrator: Some(true),
        verifiers: vec![(ScramMechanism::Sha512, Some(verifier))],
        ..PutUser::new(name)
    }
}

#[test]
fn the_last_administrator_stays() {
    let mut state = AccessState::default();
    let changes = &mut AccessChanges::default();
    state.put_user(&administrator("a"), RulesVersion::LATEST, changes).unwrap();
    let refused = Err(AccessRefusal::LastAdministrator { name: "a".to_owned() });
    let delete = DeleteUser { name: "a".to_owned() };
    assert_eq!(state.delete_user(&delete, changes), refused);
    assert_eq!(
        state.put_user(&PutUser { administrator: Some(false), ..PutUser::new("a") }, RulesVersion::LATEST, changes),
        refused
    );
    assert_eq!(
        state.put_user(
            &PutUser { verifiers: vec![(ScramMechanism::Sha512, None)], ..PutUser::new("a") },
            RulesVersion::LATEST,
            changes
        ),
        refused
    );
    state.put_user(&administrator("b"), RulesVersion::LATEST, changes).unwrap();
    assert_eq!(state.delete_user(&delete, changes), Ok(()));
}

#[test]
fn a_change_of_one_verifier_removes_only_those_of_the_same_password() {
    use ScramMechanism::{Sha256, Sha512};
    let verifier = |salt_bytes: usize| {
        let salt = vec![7; salt_bytes].into();
        Some(ScramVerifier { iterations: 4096, salt, stored_key: "k".into(), server_key: "v".into() })
    };
    let both = |salt_bytes| vec![(Sha256, verifier(salt_bytes)), (Sha512, verifier(salt_bytes))];
    let one = |mechanism| vec![(mechanism, verifier(16))];

    for (rules, commands, remaining) in [
        (RulesVersion::SAFE_DEFAULTS, vec![both(16), one(Sha512)], vec![Sha512]),
        (RulesVersion::SAFE_DEFAULTS, vec![both(16), vec![(Sha256, None)]], vec![]),
        (RulesVersion::SAFE_DEFAULTS, vec![both(16), vec![]], vec![Sha256, Sha512]),
        (RulesVersion::SAFE_DEFAULTS, vec![both(26), one(Sha512)], vec![Sha256, Sha512]),
        (RulesVersion::SAFE_DEFAULTS, vec![one(Sha256), one(Sha512), one(Sha512)], vec![Sha256, Sha512]),
        (RulesVersion::SAFE_DEFAULTS, vec![one(Sha256), one(Sha512), both(16), one(Sha256)], vec![Sha256]),
        (RulesVersion::INITIAL, vec![both(16), one(Sha512)], vec![Sha256, Sha512]),
    ] {
        let mut state = AccessState::default();
        let changes = &mut AccessChanges::default();
        for verifiers in commands {
            state.put_user(&PutUser { verifiers, ..PutUser::new("ann") }, rules, changes).unwrap();
        }
        assert_eq!(Vec::from_iter(state.user("ann").unwrap().verifiers.keys().copied()), remaining);
        assert_eq!(restored(changes), state);
        assert_eq!(restored(&state.encode()), state);

        state.delete_user(&DeleteUser { name: "ann".to_owned() }, changes).unwrap();
        assert_eq!(restored(changes), AccessState::default());
    }
}

#[test]
fn checkpoints_follow_deleted_users_and_expired_tokens() {
    let mut state = AccessState::default();
    let changes = &mut AccessChanges::default();
    for (id, user, time, expires) in [("expires", "a", 0, 5), ("stays", "a", 1, 9), ("deleted", "b", 5, 9)] {
        state.set_decoy_key(&SetDecoyKey(SecretBytes(id.into())), changes);
        state.put_user(&administrator(user), RulesVersion::LATEST, changes).unwrap();
        let token =
            Some(ApiToken { user: user.to_owned(), hash: SecretBytes("h".into()), expires: TimestampMs(expires) });
        state.put_token(&PutApiToken { id: id.to_owned(), token }, TimestampMs(time), changes).unwrap();
    }
    state.delete_user(&DeleteUser { name: "b".to_owned() }, changes).unwrap();
    assert_eq!(state.tokens().map(|(id, _)| id).collect::<Vec<_>>(), ["stays"]);
    assert_eq!(state.decoy_key().unwrap().0, "expires");
    assert_eq!(restored(changes), state);
    assert_eq!(restored(&state.encode()), state);
}

#[test]
fn roles_share_the_names_of_users_and_have_no_cycles() {
    let mut state = AccessState::default();
    let changes = &mut AccessChanges::default();
    let add = |role: &str, member: &str, must_exist| AlterMembers {
        role: role.into(),
        remove: vec![],
        add: vec![(member.into(), must_exist)],
    };
    state.put_user(&PutUser::new("ann"), RulesVersion::LATEST, changes).unwrap();
    for role in ["all", "staff", "sales"] {
        state.create_role(role, changes).unwrap();
    }
    assert!(matches!(state.create_role("ann", changes), Err(AccessRefusal::UserExists { .. })));
    assert!(matches!(
        state.put_user(&PutUser::new("all"), RulesVersion::LATEST, changes),
        Err(AccessRefusal::RoleExists { .. })
    ));

    for (role, member) in [("all", "staff"), ("staff", "sales"), ("sales", "ann")] {
        state.alter_members(&add(role, member, true), changes).unwrap();
    }
    state.alter_members(&add("all", "device", false), changes).unwrap();
    for refused in [add("sales", "all", true), add("all", "all", true), add("all", "x", true), add("ann", "all", true)]
    {
        state.alter_members(&refused, changes).unwrap_err();
    }
    assert_eq!(Vec::from_iter(state.roles_of("ann", &[])), ["all", "sales", "staff"]);
    assert_eq!(Vec::from_iter(state.roles_of("x", &["staff".into(), "ann".into()])), ["all", "staff"]);
    assert_eq!(restored(&state.encode()), state);

    state.delete_role("staff", changes).unwrap();
    state.delete_user(&DeleteUser { name: "ann".into() }, changes).unwrap();
    assert_eq!(state.memberships().count(), 1);
    assert_eq!(restored(changes), state);
}
