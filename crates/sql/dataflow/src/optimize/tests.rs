//! Views leave out some rules of DataFusion's optimizer by their names. This tests that those names still exist,
//! because an upgrade that renames a rule would silently enable it.

use datafusion::optimizer::Optimizer;

use super::RULES_LEFT_OUT;

#[test]
fn every_rule_that_is_left_out_by_name_exists() {
    let rules = Optimizer::new().rules;
    for name in RULES_LEFT_OUT {
        assert!(rules.iter().any(|rule| rule.name() == name), "DataFusion has no rule {name}");
    }
}
