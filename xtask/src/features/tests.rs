use super::differences;

#[test]
fn a_feature_that_only_tests_enable_is_named() {
    let found = differences("a v1|x|\nb v1||\n\na v1|x| (*)\n", "a v1|x,y|\nb v1|| (*)\nonly-tests v1|z|\n");
    assert_eq!(found, [r#"a v1 is compiled again for tests, which add the features {"y"}; enable them here"#]);
}

#[test]
fn the_two_builds_of_a_package_are_compared_separately() {
    let program = "a v1|x,y|\na v1||\n";
    assert_eq!(differences(program, program).len(), 0);
    assert_eq!(differences(program, "a v1|x,y|\na v1|x|\n").len(), 1);
}
