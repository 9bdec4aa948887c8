//! Tests the assumptions about DataFusion that an upgrade can break: it runs the example query of each workaround, and
//! checks that the rules which we replace still exist.

use std::fs;

use datafusion::optimizer::Optimizer;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;

use super::memory::answer;
use crate::{optimize, physical};

#[test]
fn every_rule_that_is_replaced_by_name_exists() {
    let rules = Optimizer::new().rules;
    for (name, _) in optimize::REPLACEMENTS {
        assert!(rules.iter().any(|rule| rule.name() == *name), "DataFusion has no logical rule {name}");
    }

    let rules = PhysicalOptimizer::new().rules;
    for (name, _) in physical::REPLACEMENTS {
        assert!(rules.iter().any(|rule| rule.name() == *name), "DataFusion has no physical rule {name}");
    }
}

#[test]
fn every_workaround_shows_a_query_with_its_result() {
    let mut differences = Vec::new();
    for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/workarounds")).unwrap() {
        let path = file.unwrap().path();
        let source = fs::read_to_string(&path).unwrap().replace("//! ", "").replace("/// ", "");
        assert!(source.contains("```sql\n"), "{} shows no query", path.display());

        for rest in source.split("```sql\n").skip(1) {
            let (block, _) = rest.split_once("\n```").expect("the end of the block");
            let (query, expected) = block.split_once("\n-- ").expect("a result");
            let returned = answer(query).map_or_else(|code| format!("error {code}"), |rows| rows.join("; "));
            if returned != expected {
                differences.push(format!("{}: expected {expected}, returned {returned}\n{query}", path.display()));
            }
        }
    }

    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
