//! Statement counts per session, which only MySQL and MariaDB report.

use super::{
    database::Sagas,
    database::{self, Database},
    suite::three_steps,
};

// promise: SG-5
#[database::test]
async fn three_external_steps_cost_at_most_six_statements() {
    let database = Database::create().await;
    database.sagas().await;
    let pool = database.pool_of_one().await;
    let saga = three_steps(Sagas::new(pool.clone()));
    // The first call inspects the table.
    assert!(saga.run("o-0", &1).await.unwrap().is_complete());
    let sent = async || {
        let status = sqlx::raw_sql("SHOW SESSION STATUS LIKE 'Questions'");
        let row = status.fetch_one(&pool).await.unwrap();
        sqlx::Row::get_unchecked::<String, _>(&row, 1).parse::<i64>().unwrap()
    };
    let asking = {
        let before = sent().await;
        sent().await - before
    };
    let before = sent().await;
    for n in 1..=10 {
        assert!(saga.run(&format!("o-{n}"), &1).await.unwrap().is_complete());
    }
    let statements = sent().await - before - asking;
    assert!(statements <= 60, "{statements} for ten");
}
