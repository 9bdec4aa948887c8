//! The orders here are those of MySQL 8.4 and MariaDB 10.11. `tests/sources` compares random texts with the servers.

use super::Collation;

#[test]
fn keys_sort_as_the_servers_do() {
    // Each part between bars has equal texts, separated by commas.
    for (name, order) in [
        ("utf8mb4_0900_ai_ci", "|_|1|a,Á,a\u{301}|a |ae,Æ|ss,ß|Z|и|й|中"),
        ("utf8mb4_uca1400_ai_ci", ", |_|1|a,Á,a |ss,ß|Z|и|й,и\u{306}|中"),
        ("utf8mb4_general_ci", "1|a\n|a \n|a,Á,a  |a  b|a b|s,ß|Z|_|中|😀,😁"),
        ("latin1_swedish_ci", "a,Á|y,ü|Z|å|ä,Æ|ö"),
        ("utf8mb4_bin", "A|a\t|a,a |á"),
    ] {
        let collation = Collation::named(name).unwrap();
        let keys = |texts: &str| Vec::from_iter(texts.split(',').map(|text| collation.key(text)));
        let groups = Vec::from_iter(order.split('|').map(keys));

        assert!(groups.iter().all(|keys| keys.iter().all(|key| *key == keys[0])), "{name}: {groups:?}");
        assert!(groups.is_sorted_by(|one, other| one[0] < other[0]), "{name}: {groups:?}");
    }
}

#[test]
fn like_compares_single_characters() {
    for collation in Collation::names().filter_map(Collation::named).filter(|collation| !collation.is_binary()) {
        assert_eq!(collation.like_text("É%a_\\%"), collation.like_text("e%A_\\%"));
        assert_eq!(collation.like_text("ß ").chars().count(), 2);
        assert!(!collation.like_text("％").contains('%'));
    }
}
