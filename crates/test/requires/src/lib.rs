//! Marks a test as ignored, with the reason, on a machine that lacks what the test needs.
//!
//! The test harness cannot skip a test while it runs, so `build.rs` examines the machine. If the variable `CI` is set,
//! no test is ignored, and a test that lacks something fails.

use proc_macro::TokenStream;

/// Takes `postgres`, `s3` or `mount`. It must be written above `#[test]`.
#[proc_macro_attribute]
pub fn requires(requirement: TokenStream, test: TokenStream) -> TokenStream {
    let reason = match requirement.to_string().as_str() {
        "postgres" => env!("IGNORE_POSTGRES"),
        "s3" => env!("IGNORE_S3"),
        "mount" => env!("IGNORE_MOUNT"),
        other => panic!("{other} is not a requirement; use postgres, s3 or mount"),
    };
    if reason.is_empty() {
        return test;
    }

    let attribute = format!("#[ignore = {reason:?}]").parse().expect("the attribute is valid");
    TokenStream::from_iter([attribute, test])
}
