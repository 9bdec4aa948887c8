//! The rights that roles, owners and grants give.

use daybook_auth::Operation::Read;
use daybook_auth::{Access, AccessOptions, Acl, Grantee, Permission, Privilege, Resource, SignInError};
use daybook_command::{ChangeDefinitions, CreateDefinition, DefinitionChange, DefinitionKind};
use daybook_test_shard::TestShard;

use crate::harness::{FROM, PASSWORD, bob, secured};

/// `bob` is a member of `sales`, which is a member of `staff`.
async fn with_roles() -> (TestShard, Access) {
    let (shard, access) = secured(AccessOptions::default()).await;
    let node = access.internal();

    for (role, member) in [("sales", "bob"), ("staff", "sales")] {
        node.create_role(role).await.unwrap();
        node.alter_members(role, vec![], vec![member.into()]).await.unwrap();
    }
    (shard, access)
}

#[tokio::test]
async fn the_rules_of_a_role_apply_to_its_members() {
    let (_shard, access) = with_roles().await;
    let [open, secret, own, hidden] = ["open", "secret", "own", "hidden"].map(Resource::topic);
    let deny = |acl| Acl { permission: Permission::Deny, ..acl };
    let mut rules = vec![open.allow("staff", Read), secret.allow("bob", Read), deny(secret.allow("sales", Read))];
    rules.extend([own.allow("bob", Read), hidden.allow("staff", Read), deny(hidden.allow("bob", Read))]);
    access.internal().create_acls(rules).await.unwrap();

    let bob = bob(&access).await;
    assert_eq!([open, secret, own, hidden].map(|topic| bob.allows(Read, topic)), [true, false, true, false]);
    assert!(bob.denies(Read, &[secret]) && !bob.denies(Read, &[Resource::topic("other")]));
    assert_eq!(access.sign_in_certificate(FROM, "staff").unwrap_err(), SignInError::Role);
    bob.create_role("more").await.unwrap_err();

    let staff = bob.acting_as("staff").unwrap();
    assert_eq!((staff.name(), staff.current_user()), ("bob", "staff"));
    assert_eq!([open, own, hidden].map(|topic| staff.allows(Read, topic)), [true, false, false]);
    bob.acting_as("admin").unwrap_err();
    let admin = access.sign_in_password(FROM, "admin", PASSWORD).await.unwrap().acting_as("bob").unwrap();
    assert!(admin.allows(Read, own) && !admin.is_administrator() && admin.as_session_user().is_administrator());

    access.internal().alter_members("sales", vec!["bob".into()], vec![]).await.unwrap();
    assert!(!bob.allows(Read, open) && !staff.allows(Read, open));
}

#[tokio::test]
async fn owners_and_grants_give_privileges_until_they_change() {
    let (shard, access) = with_roles().await;
    let shard = shard.handle();
    let bob = bob(&access).await;
    let change = async |changes| shard.propose(ChangeDefinitions { expected: vec![], changes }).await.unwrap().unwrap();
    let table = || shard.definitions().get("t").cloned().unwrap();

    let create = CreateDefinition { kind: DefinitionKind::Table, name: "t".into(), text: "-".into(), uses: vec![] };
    change(vec![DefinitionChange::Create(create), bob.acting_as("sales").unwrap().ownership_of("t").unwrap()]).await;
    assert!(bob.owns(&table()) && !bob.acting_as("staff").unwrap().has_any_privilege(&table()));
    assert_eq!(access.owner_of(&table()).roles(), ["staff"]);

    let grantee = Grantee::Named("staff".into());
    let privileges = vec![Privilege::Select];
    let changes = vec![
        DefinitionChange::SetOwner { name: "t".into(), owner: None, must_exist: false },
        DefinitionChange::Grant { name: "t".into(), grantee, privileges, must_exist: true },
    ];
    tokio::join!(bob.lost(|bob| bob.owns(&table())), change(changes));
    assert!(bob.has_privilege(&table(), Privilege::Select) && !bob.has_privilege(&table(), Privilege::Insert));
}
