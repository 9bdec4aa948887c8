//! Requests to the routes over a real shard.

use std::net::Ipv4Addr;

use axum::body::{Body, to_bytes};
use axum::http::Request;
use axum::{Extension, Router};
use daybook_auth::{Access, AccessOptions, Acl, Operation, Origin, Permission, PutUser, Resource};
use daybook_test_shard::TestShard;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tower::ServiceExt;

async fn start() -> (TestShard, Router) {
    let shard = TestShard::start().await;
    let api = unrestricted(&shard);
    (shard, api)
}

fn unrestricted(shard: &TestShard) -> Router {
    crate::registry::routes(shard.handle()).into_router().layer(Extension(Access::open(shard.handle()).internal()))
}

/// `request` is a method, a path and a body. A body that is a word stands for that Avro type.
async fn send(api: Router, request: String) -> Value {
    let parts: Vec<_> = request.splitn(3, ' ').collect();
    let body = match parts.get(2) {
        Some(word) if !word.starts_with('{') => json!({ "schema": format!("{word:?}") }).to_string(),
        body => body.copied().unwrap_or_default().replace('\'', "\"").replace('`', "\\\""),
    };

    let response =
        api.oneshot(Request::builder().method(parts[0]).uri(parts[1]).body(Body::from(body)).unwrap()).await.unwrap();
    let status = response.status();
    let answer: Value = serde_json::from_slice(&to_bytes(response.into_body(), usize::MAX).await.unwrap()).unwrap();
    assert!(answer.get("error_code").unwrap_or(&json!(200)).to_string().starts_with(status.as_str()), "{request}");
    answer
}

/// Each line has a request and an error code, the whole answer, or some members of the answer.
async fn run(api: &Router, script: &str) {
    for line in script.trim().lines() {
        let (request, expected) = line.trim().split_once(" -> ").unwrap();
        let answer = send(api.clone(), request.to_owned()).await;

        let outcome = answer.get("error_code").unwrap_or(&answer);
        let matches = match serde_json::from_str(&expected.replace('\'', "\"")).unwrap() {
            Value::Object(members) => outcome.is_object() && members.iter().all(|(key, value)| answer[key] == *value),
            whole => *outcome == whole,
        };
        assert!(matches, "{line}\n{answer}");
    }
}

#[tokio::test]
async fn versions_are_registered_found_and_deleted_across_a_restart() {
    let (shard, api) = start().await;
    let before = "
        POST /subjects/a/versions int -> {'id':1,'version':1,'guid':'ef524ea1-b91e-7317-3d93-8ade36c1db32'}
        POST /subjects/a/versions {'schema':'{ `type`: `int` }'} -> {'id':1,'version':1}
        POST /subjects/a/versions long -> {'id':2,'version':2}
        POST /subjects/b%2Fc/versions long -> {'id':2,'version':1}
        POST /subjects/a/versions nothing -> 42201
        POST /subjects/a/versions { -> 400
        POST /subjects/%00/versions int -> 42208
        POST /subjects/a float -> 40403
        POST /subjects/z int -> 40401
        GET /subjects/a/versions/0 -> 42202
        DELETE /subjects/a/versions/1?permanent=true -> 40407
        DELETE /subjects/a/versions/1 -> 1
        DELETE /subjects/a/versions/1 -> 40406";
    run(&api, before).await;

    drop(api);
    let shard = TestShard::start_in(shard.stop().await).await;
    let after = "
        GET /subjects/a/versions -> [2]
        GET /subjects/a/versions/1 -> 40402
        POST /subjects/a?deleted=True int -> {'version':1}
        GET /schemas/guids/ef524ea1-b91e-7317-3d93-8ade36c1db32 -> {'id':1}
        GET /schemas/ids/2/versions?offset=1&limit=-1 -> [{'subject':'b/c','version':1}]
        DELETE /subjects/a?permanent=true -> 40405
        DELETE /subjects/a -> [2]
        DELETE /subjects/a -> 40404
        GET /subjects -> ['b/c']
        GET /subjects?deletedOnly=true -> ['a']
        DELETE /subjects/a?permanent=true -> [1,2]
        GET /schemas/ids/1 -> 40403
        GET /schemas/ids/2/schema -> 'long'
        POST /subjects/a/versions string -> {'id':3,'version':1}";
    run(&unrestricted(&shard), after).await;
}

#[tokio::test]
async fn each_level_compares_its_versions_in_its_directions() {
    let (_shard, api) = start().await;
    let history = "
        GET /config/a -> 40408
        PUT /config {'compatibility':'SOME'} -> 42203
        PUT /config {'alias':'b'} -> 42205
        POST /subjects/a/versions float -> {}
        POST /subjects/a/versions int -> 40901
        PUT /config {'compatibility':'NONE'} -> {'compatibility':'NONE'}
        POST /subjects/a/versions int -> {}
        POST /subjects/a/versions long -> {}";
    run(&api, history).await;

    for (level, accepted) in [
        ("BACKWARD", "long float"),
        ("BACKWARD_TRANSITIVE", "float"),
        ("FORWARD", "int long"),
        ("FORWARD_TRANSITIVE", "int"),
        ("FULL", "long"),
        ("FULL_TRANSITIVE", ""),
    ] {
        run(&api, &format!("PUT /config/a {{'compatibility':'{level}'}} -> {{}}")).await;
        for name in ["int", "long", "float"] {
            let expected = json!({ "is_compatible": accepted.contains(name) });
            run(&api, &format!("POST /compatibility/subjects/a/versions {name} -> {expected}")).await;
        }
    }
}

#[tokio::test]
async fn of_concurrent_incompatible_schemas_one_is_registered() {
    let (_shard, api) = start().await;
    let request =
        |size| format!("POST /subjects/a/versions {{'schema':'{{`type`:`fixed`,`name`:`F`,`size`:{size}}}'}}");
    let requests: JoinSet<_> = (0..20).map(|size| send(api.clone(), request(size))).collect();

    assert_eq!(requests.join_all().await.iter().filter(|answer| answer["error_code"] == 40901).count(), 19);
    run(&api, "GET /subjects/a/versions -> [1]").await;
}

#[tokio::test]
async fn modes_references_and_metadata() {
    let (_shard, api) = start().await;
    let script = "
        POST /subjects/a/versions {'schema':'`int`','id':7} -> 42205
        PUT /mode {'mode':'IMPORT'} -> {}
        POST /subjects/a/versions int -> 42205
        POST /subjects/a/versions {'schema':'{`type`: `int`}','id':7,'version':3} -> {'id':7,'version':3}
        POST /subjects/b/versions {'schema':'`long`','id':7} -> 42205
        PUT /mode {'mode':'READONLY'} -> {}
        PUT /mode {'mode':'IMPORT'} -> 42205
        POST /subjects/a/versions int -> {'id':7}
        POST /subjects/a/versions long -> 42205
        DELETE /subjects/a -> 42205
        PUT /mode/a {'mode':'READWRITE'} -> {}
        POST /subjects/a/versions {'schema':'`long`','metadata':{'properties':{'k':'v'}}} -> {'id':8,'version':4}
        POST /subjects/a/versions long -> {'id':8}
        POST /subjects/a/versions float -> {'metadata':{'properties':{'k':'v'}}}
        GET /subjects/a/metadata?key=k&value=v -> {'version':5}
        PUT /mode {'mode':'READONLY_OVERRIDE'} -> {}
        POST /subjects/a/versions double -> 42205
        DELETE /mode -> {'mode':'READONLY_OVERRIDE'}
        POST /subjects/b/versions {'schema':'`int`','references':[{'name':'n','subject':'a','version':1}]} -> 42201
        POST /subjects/b/versions {'schema':'`int`','references':[{'name':'n','subject':'a','version':-1}]} -> {'id':10}
        GET /subjects/a/versions/5/referencedby -> [10]
        DELETE /subjects/a -> 42206";
    run(&api, script).await;
}

#[tokio::test]
async fn rights_come_from_the_subject_and_its_topic() {
    let (shard, api) = start().await;
    run(&api, "POST /subjects/secret/versions int -> {'id':1}\nPOST /subjects/t-key/versions int -> {}").await;

    let access = Access::new(shard.handle(), AccessOptions::default());
    access.internal().put_user(PutUser { administrator: Some(true), ..PutUser::new("admin") }).await.unwrap();
    let rules = vec![
        Resource::topic("t").allow("bob", Operation::Write),
        Resource::subject("own").allow("bob", Operation::All),
        Acl { permission: Permission::Deny, ..Resource::subject("t-key").allow("bob", Operation::Read) },
    ];
    access.internal().create_acls(rules).await.unwrap();

    let bob =
        access.sign_in_certificate(Origin { protocol: "http", address: Ipv4Addr::LOCALHOST.into() }, "bob").unwrap();
    let script = "
        GET /schemas -> []
        GET /schemas/ids/1 -> 40301
        POST /subjects/t-value/versions int -> {'id':1}
        GET /schemas/ids/1/subjects -> ['t-value']
        GET /subjects -> ['t-value']
        DELETE /subjects/t-value -> 40301
        POST /subjects/own/versions {'schema':'`int`','references':[{'name':'n','subject':'secret','version':1}]} -> 40301
        PUT /mode/own {'mode':'READONLY'} -> {}
        PUT /mode/own {'mode':'IMPORT'} -> 40301";
    run(&crate::registry::routes(shard.handle()).into_router().layer(Extension(bob)), script).await;
}
