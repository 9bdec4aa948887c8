use super::candidates;

#[test]
fn the_given_host_is_tried_before_the_advertised_one() {
    assert_eq!(candidates("db:9092", "db:2113"), ["db:2113"]);
    assert_eq!(candidates("localhost:9092", "127.0.0.1:2113"), ["localhost:2113", "127.0.0.1:2113"]);
    assert_eq!(candidates("https://balancer/", "db-1:9092"), ["balancer:9092", "db-1:9092"]);
    assert_eq!(candidates("http://[::1]", "[::1]:9092"), ["[::1]:9092"]);
}

#[test]
fn the_loopback_address_of_a_remote_server_is_not_tried() {
    for advertised in ["127.0.0.1:2113", "localhost:2113", "[::1]:2113"] {
        assert_eq!(candidates("db:9092", advertised), ["db:2113"]);
    }
}
