//! Batches on a server with a small `max_allowed_packet`.

use std::time::Duration;

use acemq::{Envelope, OutboxRecord, outbox::OutboxStore};
use acemq_sql::MySqlOutbox;
use sqlx::MySqlPool;
use testkit::OwnMySql;

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn add_all_fits_packet_of_one_mebibyte_on_mariadb() {
    let server = OwnMySql::start_mariadb();
    let root = MySqlPool::connect(&server.root_url()).await.unwrap();
    sqlx::raw_sql("SET GLOBAL max_allowed_packet = 1048576").execute(&root).await.unwrap();
    let pool = MySqlPool::connect(&server.url()).await.unwrap();
    let outbox = MySqlOutbox::new(pool.clone());
    outbox.create_table_if_absent().await.unwrap();

    let plain = |_| Envelope::new("reminder");
    // The longest keys, which are sent in hexadecimal.
    let keyed = |n| plain(n).with_ordering_key(format!("{n:'>255}")).unwrap();
    for envelopes in [Vec::from_iter((0..1_000).map(plain)), (0..1_000).map(keyed).collect()] {
        let delayed = |envelope| {
            let record = OutboxRecord::new("", "mail", "text/plain", "x".repeat(700), envelope);
            record.unwrap().after(Duration::from_secs(3_600))
        };
        let records: Vec<_> = envelopes.iter().map(delayed).collect();
        let mut transaction = pool.begin().await.unwrap();
        outbox.add_all(&mut transaction, &records).await.unwrap();
        transaction.commit().await.unwrap();
    }
    assert_eq!(outbox.counts().await.unwrap().scheduled, 2_000);
    outbox.purge_published(Duration::ZERO).await.unwrap();
}
