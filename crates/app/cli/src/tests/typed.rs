//! Tests which command lines the parser accepts, and which it refuses as wrong usage. No command is run.

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};

use crate::arguments::Arguments;

fn parse(line: &str) -> Result<Arguments, ErrorKind> {
    Arguments::try_parse_from(line.split_whitespace()).map_err(|error| error.kind())
}

#[test]
fn the_argument_definition_is_consistent() {
    Arguments::command().debug_assert();
}

#[test]
fn common_command_lines_are_accepted() {
    for line in [
        "daybook serve",
        "daybook serve --config a.toml --data d --kafka 127.0.0.1:0 --http 127.0.0.1:0 --sql 127.0.0.1:0 --set wal.sync=os",
        "daybook config --json",
        "daybook --json config --keys",
        "daybook topic create a b --partitions 3 --config retention.ms=1 --config cleanup.policy=compact --if-not-exists",
        "daybook topic list --bootstrap h:1,h:2",
        "daybook topic describe a --all-configs",
        "daybook topic alter a --partitions 4",
        "daybook topic alter a --config k=v --delete-config w",
        "daybook topic delete a b --if-exists",
        r"daybook produce a --file f --key-separator \t --header a=b --header a=c --compression zstd --acks 1 --partition 0",
        "daybook consume a --from start --limit 3 --json",
        "daybook consume a --from -5 --partition 0 --partition 1 -f",
        "daybook consume a --from-time 2026-01-31T12:00:00+01:00 --format %t:%p:%o",
        "daybook group list",
        "daybook group describe g --json",
        "daybook group reset g --to start --dry-run",
        "daybook group reset g --topic a --topic b:1 --to-time 1700000000000",
        "daybook group delete g h",
    ] {
        assert!(parse(line).is_ok(), "{line}: {:?}", parse(line).err());
    }
}

#[test]
fn lines_that_contradict_themselves_are_wrong_usage() {
    for line in
        ["daybook topic alter a", "daybook topic create", "daybook group reset g", "daybook consume", "daybook produce"]
    {
        let kind = parse(line).expect_err(line);
        assert_eq!(kind, ErrorKind::MissingRequiredArgument, "{line}");
    }
    for line in [
        "daybook group reset g --to start --to-time 0",
        "daybook consume a --from start --from-time 1",
        "daybook consume a --format %s --json",
    ] {
        assert_eq!(parse(line).expect_err(line), ErrorKind::ArgumentConflict, "{line}");
    }
    for line in [
        "daybook topic create a --partitions 0",
        "daybook topic create a --config x",
        "daybook produce a --compression brotli",
        "daybook produce a --acks 2",
        "daybook consume a --from-time yesterday",
        "daybook consume a --format %q",
        "daybook group reset g --to earliest",
        "daybook group reset g --topic a:-1 --to end",
    ] {
        let kind = parse(line).expect_err(line);
        assert!(matches!(kind, ErrorKind::ValueValidation | ErrorKind::InvalidValue), "{line}: {kind:?}");
    }
}
