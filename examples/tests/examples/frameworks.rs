//! Runs the SeaORM example.

use testkit::PostgresDatabase;
use tokio::process::Command;

use crate::support::example;

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn sea_orm_event_commits_or_rolls_back_with_order() {
    let database = PostgresDatabase::create().await;
    let mut shop = Command::new(example("sea_orm_shop"));
    let output = shop.env("SHOP_DATABASE", database.url()).output().await.expect("run the example");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {errors}", output.status);
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "1 order saved, 1 event published, 1 order packed\n"
    );
}
