//! Tests what `daybook serve` does if one of its ports is in use. Only a member of a cluster takes another one, and
//! only if the user has not set that port.

use daybook_membership::Remembered;
use daybook_node::member::Port;
use daybook_settings::Layers;

#[test]
fn only_a_member_replaces_a_port_and_only_one_that_was_not_set() {
    for (port, flag, in_cluster, expected) in [
        (Port::Kafka, None, false, vec![9092]),
        (Port::Cluster, None, false, vec![2114]),
        (Port::Cluster, Some(("http.listen", "127.0.0.1:0")), false, vec![0]),
        (Port::Sql, None, true, vec![5433, 0]),
        (Port::Kafka, None, true, vec![7000, 9092, 0]),
        (Port::Kafka, Some(("kafka.listen", "127.0.0.1:0")), true, vec![7000, 0, 0]),
        (Port::Kafka, Some(("kafka.listen", "127.0.0.1:9092")), true, vec![9092]),
        (Port::Kafka, Some(("kafka.advertised", "proxy:80")), true, vec![9092]),
    ] {
        let mut layers = Layers::default();
        flag.iter().for_each(|(key, value)| layers.set_flag(key, value, "--set"));
        let remembered = Remembered { in_cluster, ports: [("kafka".to_owned(), 7000)].into(), ..Remembered::default() };
        assert_eq!(port.candidates(&layers.resolve_settings().unwrap(), &remembered), expected, "{port:?} {flag:?}");
    }
}
