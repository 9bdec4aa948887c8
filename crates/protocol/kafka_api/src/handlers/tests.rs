use std::fs;
use std::path::{Path, PathBuf};

use kafka_protocol::protocol::Message;

use crate::supported_apis::{TABLE, find_api};
use crate::wire::{ApiKey, Request, messages};

fn crate_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read_document(path: &str) -> String {
    fs::read_to_string(crate_root().join("../../..").join(path)).unwrap()
}

#[test]
fn the_message_library_supports_every_row() {
    fn check<R: Request>(api: ApiKey, first: i16, last: i16) {
        assert_eq!(R::KEY, api as i16, "{api:?} has the request type of another API");
        let library = R::VERSIONS.intersect(&<R::Response as Message>::VERSIONS);
        assert!(library.min <= first && last <= library.max, "{api:?}: the library supports {library:?}");
    }
    macro_rules! check_rows {
        ($($api:ident($request:ident) $first:literal..=$last:literal => $module:ident, $style:ident, $rule:expr;)*) => {
            $(check::<messages::$request>(ApiKey::$api, $first, $last);)*
        };
    }
    crate::kafka_apis!(check_rows);
}

#[test]
fn the_documentation_lists_the_same_apis_and_versions() {
    let page = read_document("docs/reference/kafka.md");
    let lines = page.lines().skip_while(|line| !line.starts_with("| Produce |"));
    let mut documented = Vec::new();
    for line in lines.take_while(|line| line.starts_with('|')) {
        // A line may name several APIs, with one version range each or one for all.
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let apis = cells[1].split(", ").zip(cells[2].split(", ").cycle());
        documented.extend(apis.map(|(name, versions)| format!("{name} {versions}")));
    }
    for row in TABLE {
        let api = format!("{:?}", row.api);
        let first = row.first_version;
        let last = row.last_version;
        let expected = if first == last { format!("{api} {first}") } else { format!("{api} {first}–{last}") };
        let index = documented.iter().position(|entry| *entry == expected);
        documented.remove(index.unwrap_or_else(|| panic!("docs/reference/kafka.md does not list {expected}")));
    }
    assert!(documented.is_empty(), "documented but not supported: {documented:?}");
}

/// Fails when a second list of all APIs appears in this crate or its tests.
#[test]
fn the_example_of_the_contributing_guide_needs_two_source_files() {
    fn search(path: &Path, found: &mut Vec<PathBuf>) {
        if path.is_dir() {
            fs::read_dir(path).unwrap().for_each(|entry| search(&entry.unwrap().path(), found));
        } else if path.extension().is_some_and(|extension| extension == "rs")
            && !path.ends_with("handlers/tests.rs")
            && fs::read_to_string(path).unwrap().to_lowercase().replace('_', "").contains("unregisterbroker")
        {
            found.push(path.strip_prefix(crate_root()).unwrap().to_owned());
        }
    }
    let mut found = Vec::new();
    search(crate_root(), &mut found);
    // The test of what the handler responds.
    found.retain(|path| !path.ends_with("administration.rs"));
    found.sort();
    assert_eq!(found, ["src/handlers/unregister_broker.rs", "src/handlers.rs"].map(PathBuf::from));

    let row = include_str!("../handlers.rs").lines().find(|line| line.contains("=> unregister_broker")).unwrap();
    assert!(read_document("CONTRIBUTING.md").contains(row.trim()), "the guide must show this row: {row}");
}

#[test]
fn rows_are_unique_and_sorted_by_key() {
    assert!(TABLE.is_sorted_by(|one, next| one.key() < next.key()));
}

#[test]
fn only_produce_is_advertised_older_than_it_is_answered() {
    for row in TABLE {
        let advertised = if row.api == ApiKey::Produce { 0 } else { row.first_version };
        assert_eq!(row.advertised_first_version, advertised, "{}", row.name);
        assert!(row.first_version <= row.last_version, "{}", row.name);
    }
}

#[test]
fn finds_by_key() {
    assert_eq!(find_api(18).map(|row| row.api), Some(ApiKey::ApiVersions));
    assert_eq!(find_api(-1), None);
    assert_eq!(find_api(4), None);
}
