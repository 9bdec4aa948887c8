use super::*;

/// Nothing is connected.
fn allows(networks: &str, host: &str) -> bool {
    let allowed = AllowedAddresses::of(&TargetOptions::from_iter([("allow_networks", networks)])).unwrap();
    allowed.check_literal(&Url::parse(&format!("http://{host}/")).unwrap()).is_ok()
}

#[test]
fn every_notation_of_a_private_address_is_refused() {
    let hosts = "127.0.0.1 127.1 0x7f000001 2130706433 0177.0.0.1 127.0.0.1. 0 10.1.2.3 172.31.0.1 192.168.1.1 169.254.0.9 \
        100.64.0.1 255.255.255.255 [::1] [::] [::ffff:127.0.0.1] [::127.0.0.1] [64:ff9b::a00:1] [2002:a00:1::] [fd00::1] \
        [fe80::1] [ff02::1] user@10.0.0.1:8080";
    for host in hosts.split(' ') {
        assert!(!allows("", host), "{host}");
    }
    for host in ["11.0.0.1", "172.32.0.1", "[2600::1]", "[::ffff:11.0.0.1]"] {
        assert!(allows("", host), "{host}");
    }
}

#[test]
fn the_option_adds_only_its_networks() {
    let networks = "10.1.0.0/16, 127.0.0.2";
    assert!(allows(networks, "10.1.9.9") && allows(networks, "127.0.0.2") && allows(networks, "11.0.0.1"));
    assert!(!allows(networks, "10.2.0.1") && !allows(networks, "127.0.0.1"));
    assert!(AllowedAddresses::of(&TargetOptions::from_iter([("allow_networks", "intranet")])).is_err());
}
