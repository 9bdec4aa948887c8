use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};

use super::Arguments;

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
        "daybook-bench produce --record-bytes 100 --partitions 16 --connections 8 --seconds 1 --compression lz4 --rate 5",
        "daybook-bench consume --records 10 --cold /tmp --check-crc",
        "daybook-bench consume --passes 3",
        "daybook-bench latency --rate 100 --linger-ms 1.5 --pid 1",
        "daybook-bench sync --json",
        "daybook-bench disk --dir /tmp",
        "daybook-bench all --record-bytes 100 --partitions 1,2 --connections 1",
        "daybook-bench --json --bootstrap h:1 sign-in --ca ca.pem --user u",
    ] {
        assert!(parse(line).is_ok(), "{line}: {:?}", parse(line).err());
    }
}

#[test]
fn contradictions_and_invalid_values_are_wrong_usage() {
    assert_eq!(parse("daybook-bench produce --records 1 --seconds 1").err(), Some(ErrorKind::ArgumentConflict));
    for line in [
        "daybook-bench produce --record-bytes 15",
        "daybook-bench latency --rate 0",
        "daybook-bench produce --batch-bytes x",
    ] {
        assert_eq!(parse(line).err(), Some(ErrorKind::ValueValidation), "{line}");
    }
}
