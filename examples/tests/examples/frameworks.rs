//! Runs the SeaORM example.

use std::process::Command;

use crate::support::example;

#[test]
fn sea_orm_event_commits_or_rolls_back_with_order() {
    let output = Command::new(example("sea_orm_shop")).output().expect("run the example");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {errors}", output.status);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "1 order saved, 1 event published\n");
}
