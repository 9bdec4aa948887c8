//! Who may change users and rules, and when a node is open.

use std::time::Duration;

use daybook_auth::{Access, AccessOptions, Acl, ChangeError, Operation, Permission, PutUser, Resource, SignInError};
use daybook_command::{AlterAcls, PatternType};
use daybook_test_shard::TestShard;

use crate::harness::{FROM, bob, new_password, secured};

#[tokio::test]
async fn the_first_user_is_an_administrator_from_loopback_and_closes_the_node() {
    let shard = TestShard::start().await;
    let exposed = Access::new(shard.handle(), AccessOptions { open_without_users: false, ..AccessOptions::default() });
    assert!(!exposed.anonymous(FROM).allows(Operation::Describe, Resource::CLUSTER));

    let access = Access::open(shard.handle());
    let local = access.anonymous(access.internal().origin());
    let remote = access.anonymous(FROM);
    let first = PutUser { administrator: Some(true), must_exist: None, ..new_password("admin") };
    assert!(matches!(remote.put_user(first.clone()).await, Err(ChangeError::FirstUser)));
    assert!(matches!(local.put_user(PutUser::new("bob")).await, Err(ChangeError::FirstUser)));
    assert!(local.put_user(PutUser { verifiers: vec![], ..first.clone() }).await.is_err());
    local.create_acls(vec![Resource::topic("t").allow("*", Operation::Read)]).await.unwrap();
    local.put_user(first).await.unwrap();
    assert_eq!(local.check(), Err(SignInError::Required));
    assert!(!local.allows(Operation::Read, Resource::topic("t")));

    let admitted = Access::new(shard.handle(), AccessOptions { allow_anonymous: true, ..AccessOptions::default() })
        .anonymous(FROM);
    assert_eq!(admitted.authorized_operations(Resource::topic("t")), (1 << 3) | (1 << 8));
}

#[tokio::test]
async fn managing_users_does_not_lead_to_an_administrator() {
    let (_shard, access) =
        secured(AccessOptions { administrators: vec!["root".to_owned()], ..AccessOptions::default() }).await;
    let bob = bob(&access).await;
    let manage = vec![Resource::CLUSTER.allow("bob", Operation::Alter)];
    assert!(bob.create_acls(manage.clone()).await.is_err() && bob.put_user(PutUser::new("carol")).await.is_err());
    access.internal().create_acls(manage).await.unwrap();
    bob.put_user(PutUser::new("carol")).await.unwrap();
    for attempt in [
        bob.put_user(PutUser { administrator: Some(true), ..new_password("bob") }).await,
        bob.put_user(new_password("admin")).await,
        bob.put_user(PutUser::new("root")).await,
        bob.delete_user("admin").await,
        bob.create_token("admin", Duration::from_secs(1)).await.map(drop),
    ] {
        assert!(matches!(attempt, Err(ChangeError::Denied(_))), "{attempt:?}");
    }
    for name in ["*", "ANONYMOUS", "", "a\nb"] {
        assert!(bob.put_user(PutUser::new(name)).await.is_err() && access.sign_in_certificate(FROM, name).is_err());
    }
}

#[tokio::test]
async fn one_request_changes_a_limited_number_of_rules() {
    let (_shard, access) = secured(AccessOptions::default()).await;
    let rules = vec![Resource::topic("t").allow("bob", Operation::Read); 5001];
    let error = access.internal().alter_acls(rules.clone(), rules).await.unwrap_err();
    assert!(error.to_string().contains("changes 10002 rules"), "{error}");
}

#[tokio::test]
async fn deleting_a_user_removes_its_grants_and_keeps_its_denials() {
    let (_shard, access) = secured(AccessOptions::default()).await;
    let denial = Acl { permission: Permission::Deny, ..Resource::category("pay").allow("bob", Operation::Read) };
    access
        .internal()
        .create_acls(vec![Resource::topic("*").allow("bob", Operation::Read), denial.clone()])
        .await
        .unwrap();
    let bob = bob(&access).await;
    assert!(bob.allows_stream(Operation::Read, "cart", "cart"));
    assert!(!bob.allows_stream(Operation::Read, "pay", "pay") && !bob.allows_all_streams(Operation::Read));
    access.internal().delete_user("bob").await.unwrap();
    assert_eq!(bob.check(), Err(SignInError::Revoked));
    assert_eq!(access.state().acls().collect::<Vec<_>>(), [&denial]);
}

#[tokio::test]
async fn a_decision_is_not_reused_for_other_rules_or_operations() {
    let (_shard, access) = secured(AccessOptions::default()).await;
    let bob = bob(&access).await;
    let topic = Resource::topic("t");
    let operations = [Operation::Read, Operation::Write];
    for granted in operations.repeat(2) {
        let before = access.state().acls().cloned().collect();
        access.internal().alter_acls(before, vec![topic.allow("bob", granted)]).await.unwrap();
        for asked in operations.repeat(2) {
            assert_eq!(bob.allows(asked, topic), asked == granted);
            assert!(!bob.allows(asked, Resource::group("t")) && !bob.allows(asked, Resource::topic("u")));
        }
    }
}

#[tokio::test]
async fn a_rule_that_can_match_nothing_is_refused() {
    let (shard, access) = secured(AccessOptions::default()).await;
    let admin = access.internal();
    let deny = |resource: Resource<'_>, user: &str| Acl {
        permission: Permission::Deny,
        ..resource.allow(user, Operation::Read)
    };
    let prefix = |name: &str| Acl { pattern: PatternType::Prefixed, ..deny(Resource::topic(name), "bob") };

    for rule in [
        Resource::topic("sal*").allow("bob", Operation::Read),
        deny(Resource::topic("sal*"), "bob"),
        deny(Resource::topic("a,b"), "bob"),
        deny(Resource::view("sal*"), "bob"),
        deny(Resource::category("sal*"), "bob"),
        deny(Resource::group("sal*"), "bob"),
        deny(Resource::topic("t"), "PUBLIC"),
        deny(Resource::topic("t"), "anonymous"),
        prefix("*"),
        prefix("sal "),
    ] {
        assert!(matches!(admin.create_acls(vec![rule.clone()]).await, Err(ChangeError::Refused(_))), "{rule}");
    }
    let unusual_group = Resource::group("a *").allow("CN=bob", Operation::Read);
    let accepted = vec![deny(Resource::topic("*"), "*"), deny(Resource::topic("t"), "ANONYMOUS"), prefix(".")];
    admin.create_acls([accepted, vec![unusual_group]].concat()).await.unwrap();

    // The log can have such a rule from an earlier release.
    let stored = deny(Resource::topic("sal*"), "bob");
    let create = AlterAcls { remove: vec![], create: vec![stored.clone()] };
    shard.handle().propose(create).await.unwrap().unwrap();
    admin.delete_acls(vec![stored.clone()]).await.unwrap();
    assert!(!access.state().acl_index().contains(&stored));
}

#[tokio::test]
async fn a_keyword_of_grant_is_not_the_name_of_a_new_user_or_role() {
    let (shard, access) = secured(AccessOptions::default()).await;
    let admin = access.internal();
    for name in ["public", "PUBLIC", "none", "anonymous", "current_user", "session_user"] {
        assert!(admin.put_user(PutUser::new(name)).await.is_err() && admin.create_role(name).await.is_err(), "{name}");
    }

    // The log can have such a user from an earlier release.
    shard.handle().propose(PutUser::new("public")).await.unwrap().unwrap();
    admin.put_user(new_password("public")).await.unwrap();
    admin.delete_user("public").await.unwrap();
}
