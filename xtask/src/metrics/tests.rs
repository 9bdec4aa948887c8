use super::{PAGE, check};
use crate::tests::{expect, tree};

#[test]
fn metrics_and_rows_must_match() {
    let path = "crates/log/wal/src/lib.rs";
    let source = "counter!(\n\"known\");\ngauge!(\"new\");\nhistogram!(name);\n";
    let found = check(&tree(&[(path, source), (PAGE, "| `known{label}` | Text. |\n| `old` | Text. |\n")]));
    expect(&found, &[(path, 3, "new has no HELP"), (path, 4, "literal"), (PAGE, 2, "old does not exist")]);
}
