//! Tests signing in with JSON Web Tokens, whose issuer's public keys are in a file (JWKS).

use std::time::Duration;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use daybook_auth::{Access, AccessOptions, Holder, JwtOptions, SignInError, TokenUsers};
use daybook_test_shard::TestShard;
use jsonwebtoken::{EncodingKey, Header, get_current_timestamp};
use serde_json::{Value, json};

use crate::harness::FROM;

fn claims() -> Value {
    json!({"sub": "billing", "iss": "issuer", "aud": ["other", "daybook"], "scope": "openid log", "exp": get_current_timestamp() + 3600})
}

fn signed(key: &Ed25519KeyPair, id: &str, claims: &Value) -> String {
    let message = [&json!({"alg": "EdDSA", "kid": id}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
    format!("{message}.{}", BASE64.encode(key.sign(message.as_bytes())))
}

fn publish(shard: &TestShard, id: &str) -> Ed25519KeyPair {
    let key = Ed25519KeyPair::generate().unwrap();
    let public = BASE64.encode(key.public_key());
    let keys = json!({"keys": [{"kty": "oct", "k": public}, {"kty": "OKP", "crv": "Ed25519", "kid": id, "x": public}]});
    std::fs::write(shard.dir().join("jwks.json"), keys.to_string()).unwrap();
    key
}

#[tokio::test]
async fn the_signature_and_every_claim_are_checked_and_keys_can_be_replaced() {
    let shard = TestShard::start().await;
    let key = publish(&shard, "old");
    let jwt = JwtOptions {
        jwks: shard.dir().join("jwks.json").display().to_string(),
        issuer: "issuer".to_owned(),
        audience: "daybook".to_owned(),
        scope: Some("log".to_owned()),
        users: TokenUsers {
            issuer_name: TokenUsers::DEFAULT_ISSUER.to_owned(),
            holder: Holder::EndUser,
            user_claim: "sub".to_owned(),
            groups_claim: Some("realm.roles".to_owned()),
            roles: vec!["*".to_owned()],
        },
    };
    let access = Access::new(shard.handle(), AccessOptions { issuers: vec![jwt], ..AccessOptions::default() });
    let valid = signed(&key, "old", &claims());
    let identity = access.sign_in_bearer(FROM, &valid).await.unwrap();
    assert_eq!((identity.name(), identity.is_administrator()), ("jwt::billing", false));

    access.internal().create_role("sales").await.unwrap();
    let mut grouped = claims();
    grouped["realm"] = json!({"roles": ["sales", "unknown"]});
    let member = access.import(access.sign_in_bearer(FROM, &signed(&key, "old", &grouped)).await.unwrap().export());
    assert_eq!(member.roles(), ["sales"]);
    assert_eq!(serde_json::from_str::<Value>(member.claims().unwrap()).unwrap(), grouped);
    grouped["sub"] = json!("sales");
    assert_eq!(access.sign_in_bearer(FROM, &signed(&key, "old", &grouped)).await.unwrap_err(), SignInError::NameTaken);

    let now = get_current_timestamp();
    let wrong = [
        ("iss", json!("other")),
        ("aud", json!("other")),
        ("scope", json!("login")),
        ("sub", json!("*")),
        ("sub", json!("shop::ann")),
        ("exp", json!(now - 1)),
        ("nbf", json!(now + 1800)),
    ];
    for (claim, value) in wrong {
        let mut claims = claims();
        claims[claim] = value;
        assert!(access.sign_in_bearer(FROM, &signed(&key, "old", &claims)).await.is_err(), "{claims}");
        claims.as_object_mut().unwrap().remove(claim);
        assert_eq!(
            access.sign_in_bearer(FROM, &signed(&key, "old", &claims)).await.is_ok(),
            claim == "nbf",
            "{claims}"
        );
    }
    for forged in [
        signed(&Ed25519KeyPair::generate().unwrap(), "old", &claims()),
        jsonwebtoken::encode(
            &Header::default(),
            &claims(),
            &EncodingKey::from_secret(key.public_key().as_ref()).unwrap(),
        )
        .unwrap(),
        format!("{}.{}.", BASE64.encode(r#"{"alg":"none"}"#), BASE64.encode(claims().to_string())),
    ] {
        assert_eq!(access.sign_in_bearer(FROM, &forged).await.unwrap_err(), SignInError::Invalid, "{forged}");
    }

    let next = signed(&publish(&shard, "new"), "new", &claims());
    while access.sign_in_bearer(FROM, &next).await.is_err() {
        assert!(get_current_timestamp() < now + 60, "the new key is not read");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(access.sign_in_bearer(FROM, &valid).await.unwrap_err(), SignInError::Invalid);
}
