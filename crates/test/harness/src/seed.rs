//! The seed of the tests that make random choices.

const VARIABLE: &str = "DAYBOOK_TEST_SEED";

/// Returns the seed in the variable `DAYBOOK_TEST_SEED`, or 1, and prints it.
///
/// The default is fixed, so that the result of `cargo test` depends only on the commit. `cargo xtask ci-long` sets
/// new seeds.
///
/// # Panics
///
/// If the variable is not a number.
pub fn seed() -> u64 {
    let text = std::env::var(VARIABLE).unwrap_or_else(|_| "1".to_owned());
    println!("{VARIABLE}={text}");
    text.parse().unwrap_or_else(|_| panic!("{VARIABLE}={text} is not a number"))
}
