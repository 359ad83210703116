//! Locates the example programs.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

/// Returns the path of an example, after building it if it is missing or outdated.
pub(crate) fn example(name: &str) -> PathBuf {
    let profile = if cfg!(debug_assertions) { "debug" } else { "release" };
    let profile = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name(profile);
    let program = profile.join("examples").join(name);
    if !is_current(&program).unwrap_or(false) {
        build(name);
    }
    program
}

/// Compares a program with the sources in its dep-info file. Asking cargo would rebuild all
/// dependencies, unless the tests happen to have the features that [`build`] selects.
fn is_current(program: &Path) -> io::Result<bool> {
    let built = fs::metadata(program)?.modified()?;
    let rule = fs::read_to_string(program.with_extension("d"))?;
    for source in rule.split_whitespace().skip(1) {
        if fs::metadata(source)?.modified()? > built {
            return Ok(false);
        }
    }
    Ok(true)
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
