//! Locates the example programs.

use std::{path::PathBuf, process::Command};

/// Returns the path of an example, after building it unless `./test --ci` has done so.
pub(crate) fn example(name: &str) -> PathBuf {
    if std::env::var_os("ACEMQ_TEST_EXAMPLES_BUILT").is_none() {
        build(name);
    }
    let test = std::env::current_exe().expect("where this test is");
    test.ancestors().nth(2).expect("target/PROFILE/deps/TEST").join("examples").join(name)
}

/// `cargo test --test NAME` does not build examples. With the tests' profile and the whole
/// workspace's features, dependencies are not rebuilt.
fn build(name: &str) {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(env!("CARGO_MANIFEST_DIR"));
    cargo.args(["build", "--quiet", "--workspace", "--all-features", "--example", name]);
    cargo.args(["--profile", if cfg!(debug_assertions) { "test" } else { "release" }]);
    assert!(cargo.status().expect("run cargo").success(), "{name} does not build");
}
