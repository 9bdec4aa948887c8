//! The bytes of the commands for roles, rights and sequences.

use daybook_types::Lsn;

use super::written;
use crate::*;

fn check(command: impl Into<Command>, tag: u8, body: &[u8]) {
    let command = command.into();
    let bytes = written(vec![command.clone()]);
    assert!(bytes.ends_with(&[&[tag, 0, 0, 0, body.len() as u8], body].concat()), "{command:?}");
    assert_eq!(Entry::decode(bytes).unwrap().commands, [command]);
}

#[test]
fn roles_and_sequences_have_the_documented_encoding() {
    check(CreateRole { name: "r".into() }, 150, b"\0\0\0\x01r");
    check(DeleteRole { name: "r".into() }, 151, b"\0\0\0\x01r");
    let members = AlterMembers { role: "r".into(), remove: vec![], add: vec![("u".into(), true)] };
    check(members, 152, b"\0\0\0\x01r\0\0\0\0\0\0\0\x01\0\0\0\x01u\x01");
    let limits = SetLimits { name: "r".into(), values: vec![(Limit::Memory, Some(7)), (Limit::Rate, None)] };
    check(limits, 154, b"\0\0\0\x01r\0\0\0\x02\x04\x01\0\0\0\0\0\0\0\x07\x0b\0");

    let definition = DefinitionId { created: Lsn(1), number: 2 };
    let reserve = ReserveValues { definition, column: "c".into(), start: 3, increment: 4, limit: 5, count: 6 };
    let [id, options] =
        [&[1, 2][..], &[3, 4, 5]].map(|all| Vec::from_iter(all.iter().copied().flat_map(u64::to_be_bytes)));
    check(reserve, 153, &[&id[..], b"\0\0\0\x01c", &options[..], b"\0\0\0\x06"].concat());
}

#[test]
fn changes_of_rights_have_the_documented_encoding() {
    use DefinitionChange::*;
    let name = || "v".to_owned();
    let privileges = || vec![Privilege::Usage];
    let value = Some(SequenceValue { value: 1, is_called: true });
    let cases: [(DefinitionChange, &[u8]); 7] = [
        (Move { name: name(), to: "w".into() }, b"\0\0\0\x01w"),
        (SetOwner { name: name(), owner: Some("u".into()), must_exist: false }, b"\x01\0\0\0\x01u\0"),
        (
            Grant { name: name(), grantee: Grantee::Named("u".into()), privileges: privileges(), must_exist: true },
            b"\x01\0\0\0\x01u\0\0\0\x01\x08\x01",
        ),
        (Revoke { name: name(), grantee: Grantee::Public, privileges: privileges() }, b"\0\0\0\0\x01\x08"),
        (SetProperty { name: name(), key: "k".into(), value: None, must_exist: vec![] }, b"\0\0\0\x01k\0\0\0\0\0"),
        (SetSequence { name: name(), column: "c".into(), value }, b"\0\0\0\x01c\x01\0\0\0\0\0\0\0\x01\x01"),
        (
            ExpectId { name: name(), id: DefinitionId { created: Lsn(1), number: 2 } },
            b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02",
        ),
    ];
    for (tag, (change, rest)) in [35].into_iter().chain(37..).zip(cases) {
        let body = [&[0, 0, 0, 0, 0, 0, 0, 1, tag, 0, 0, 0, 1, b'v'], rest].concat();
        check(ChangeDefinitions { expected: vec![], changes: vec![change] }, 64, &body);
    }
}
