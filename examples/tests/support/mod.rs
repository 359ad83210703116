//! Locates the example programs.

use std::{path::PathBuf, process::Command};

/// Builds an example and returns its path; `cargo test --test NAME` does not build examples.
/// Selecting the whole workspace keeps the feature set, so dependencies are not rebuilt.
pub(crate) fn example(name: &str) -> PathBuf {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(env!("CARGO_MANIFEST_DIR"));
    // Set by `./test --times`. Build scripts watch it, so it would trigger a rebuild.
    cargo.env_remove("RUSTC_BOOTSTRAP");
    cargo.args(["build", "--quiet", "--workspace", "--all-features", "--example", name]);
    if !cfg!(debug_assertions) {
        cargo.arg("--release");
    }
    assert!(cargo.status().expect("run cargo").success(), "{name} does not build");
    let test = std::env::current_exe().expect("where this test is");
    test.ancestors().nth(2).expect("target/PROFILE/deps/TEST").join("examples").join(name)
}
