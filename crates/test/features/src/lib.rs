//! Makes `cargo run` and `cargo test --workspace` share their compiled dependencies. It has no code.
//!
//! Cargo compiles a dependency again, with everything that uses it, when its features change. This crate is a default
//! member of the workspace, and its manifest enables the features that otherwise only tests enable. `cargo xtask tidy`
//! reports a feature that is missing. The build for production selects only `daybook-cli`, and so does not get them.
