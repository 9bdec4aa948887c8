//! A shard with the administrator `admin` and the user `bob`. Both have the password [`PASSWORD`].

use std::net::{IpAddr, Ipv4Addr};

use daybook_auth::{Access, AccessOptions, Identity, Origin, PutUser, verifiers_of_password};
use daybook_test_shard::TestShard;

pub const FROM: Origin = Origin { protocol: "http", address: IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)) };
/// SASLprep replaces the no-break space.
pub const PASSWORD: &str = "correct\u{a0}horse";

pub async fn secured(options: AccessOptions) -> (TestShard, Access) {
    let shard = TestShard::start().await;
    let access = Access::new(shard.handle(), options);
    for name in ["admin", "bob"] {
        let put = PutUser {
            administrator: Some(name == "admin"),
            verifiers: verifiers_of_password(PASSWORD),
            ..PutUser::new(name)
        };
        access.internal().put_user(put).await.unwrap();
    }
    (shard, access)
}

pub async fn bob(access: &Access) -> Identity {
    access.sign_in_password(FROM, "bob", PASSWORD).await.unwrap()
}

pub fn new_password(name: &str) -> PutUser {
    PutUser { must_exist: Some(true), verifiers: verifiers_of_password("new"), ..PutUser::new(name) }
}
