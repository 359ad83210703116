//! The page's subscriber, and a mock index that all replicas share through PostgreSQL.

manual::block!("how_to_copies", 2);

const UPSERT: &str = include_str!(concat!(env!("OUT_DIR"), "/how_to_copies-1.sql"));

/// It answers every tenth request with 429, and rejects one product in a hundred.
#[derive(Clone)]
struct MockIndex(sqlx::PgPool);

pub(super) fn rejection(id: i64) -> Option<String> {
    (id % 100 == 7).then(|| format!("product {id} has no price"))
}

impl Index for MockIndex {
    async fn bulk(&self, mut products: Vec<&Product>) -> anyhow::Result<Response> {
        let request: i64 =
            sqlx::query_scalar("SELECT nextval('requests')").fetch_one(&self.0).await?;
        if request % 10 == 0 {
            return Ok(Response::TooManyRequests { retry_after: Duration::from_secs(1) });
        }
        let rejected = products.iter().enumerate();
        let rejected = rejected.filter_map(|(at, it)| Some((at, rejection(it.id)?))).collect();
        products.retain(|product| rejection(product.id).is_none());
        // Concurrent requests must lock their rows in the same order.
        products.sort_by_key(|product| product.id);
        let mut tx = self.0.begin().await?;
        for Product { id, version, name } in products {
            sqlx::query(UPSERT).bind(id).bind(version).bind(name).execute(&mut *tx).await?;
        }
        tx.commit().await?;
        Ok(Response::Done { rejected })
    }
}

pub(super) async fn subscribe(mq: &Client, pool: &sqlx::PgPool) -> acemq::Result<Consumer> {
    let inbox = PostgresIdempotency::new(pool.clone());
    inbox.create_table_if_absent().await?;
    start(mq, MockIndex(pool.clone()), inbox).await
}
