//! The orders here are those of MySQL 8.4, MariaDB 10.11 and PostgreSQL. `tests/sources` and `tests/promises` compare random
//! texts with the servers.

use super::{Collation, Locale};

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

#[test]
fn a_locale_has_the_order_of_its_language_and_options() {
    for (name, order) in [
        ("en_US.UTF-8", "10|9|ära|Dean|de Vries|zon"),
        ("en-x-icu", "10|9|ära|de Vries|Dean|zon"),
        ("sv_SE.utf8", "10|9|Dean|de Vries|zon|ära"),
        ("sv-SE-x-icu", "de Vries|Dean|zon|ära"),
        ("cs-x-icu", "cukr|hora|chata"),
        ("en-u-kn-x-icu", "9|10|a|A"),
        ("en-u-kf-upper-x-icu", "A|a|B"),
        ("de-u-co-phonebk-x-icu", "Müller|Muffe"),
        ("C.UTF-8", "Dean|de Vries|zon|ära"),
    ] {
        let keys = Vec::from_iter(order.split('|').map(Locale::named(name).expect(name).keys()));

        assert!(keys.is_sorted(), "{name}: {keys:?}");
        assert_eq!(Vec::from_iter(keys.iter().map(|key| Locale::text_of_key(key))).join("|"), order);
    }
}

#[test]
fn an_unknown_locale_gets_the_nearest_order() {
    for (name, nearest) in [
        ("sv-u-kr-grek-latn-x-icu", "sv-x-icu"),
        ("sv-SE@rules-x-icu", "sv-x-icu"),
        ("sr_RS.utf8@latin", "sr_RS"),
        ("ja_JP.utf8", "en_US"),
        ("English_United States.1252", "en_US"),
    ] {
        assert_eq!((Locale::named(name), Locale::nearest(name).name()), (None, nearest), "{name}");
    }
}

/// ICU4X can change its keys in any release, and indexes and views store them.
#[test]
fn the_version_of_the_keys_follows_that_of_the_library() {
    let lock_file = include_str!("../../../../../Cargo.lock");
    let libraries = [("icu_collator", "2.4.1"), ("icu_collator_data", "2.4.0"), ("icu_normalizer_data", "2.4.0")];

    assert_eq!(Locale::VERSION, 1);
    for (name, version) in libraries {
        let entry = format!("name = \"{name}\"\nversion = \"{version}\"");
        assert!(lock_file.contains(&entry), "{name} was updated; increase Locale::VERSION, and then adapt this test");
    }
}
