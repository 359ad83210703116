//! The recipes of `docs/how-to/saga-recipes.md`.

use acemq::{OutboxRelay, consume::Router};
use anyhow::ensure;
use tokio::time::timeout;

use super::{Service, with_service};
use crate::DEADLINE;

mod send_then_wait {
    use super::{DEADLINE, OutboxRelay, Router, Service, ensure, with_service};

    manual::block!("how_to_saga_recipes", 1);

    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn only_expensive_orders_wait_and_each_for_its_own_time() -> anyhow::Result<()> {
        with_service(async |Service { broker, mq, inbox, outbox, store, .. }| {
            let saga = review(mq, outbox, store.clone())?;
            broker.watch_saga(&saga);
            mq.declare_queue(&acemq::Queue::new("review.wanted")).await?;
            let router = Router::with_state(saga.clone()).on_event(store_answer);
            let _answers = mq.subscribe("answers", router).in_transaction(inbox.clone()).await?;
            let _relay = OutboxRelay::builder(mq, outbox.clone()).start();
            let _worker = saga.worker().owned_by(mq).start();
            let orders = [
                ("cheap", 1, 1),
                ("approved", 100_000, 1),
                ("urgent", 100_000, 1),
                ("slow", 100_000, 48),
            ];
            for (id, cents, hours) in orders {
                let order = Order { cents, review_within: Duration::from_hours(hours) };
                let _ = saga.start(id, &order).await?;
            }
            broker.wait_until_idle(DEADLINE).await?;
            crate::holds(mq, "review.wanted", 3).await;
            mq.send(&Reviewed { order: "approved".to_owned(), is_approved: true }).await?;
            broker.wait_until_idle(DEADLINE).await?;
            outbox.fast_forward(Duration::from_hours(2)).await?;
            broker.wait_until_idle(DEADLINE).await?;

            let mut verdicts = Vec::new();
            for (id, ..) in orders {
                let instance = saga.instances().find(id).await?;
                verdicts.push(instance.and_then(|found| found.step("reviewed")?.made.clone()));
            }
            let verdicts = Vec::from_iter(verdicts.iter().map(Option::as_deref));
            ensure!(verdicts == [Some("true"), Some("true"), Some("false"), None], "{verdicts:?}");
            Ok(())
        })
        .await
    }
}

mod vote {
    use super::{DEADLINE, Service, ensure, timeout, with_service};

    manual::block!("how_to_saga_recipes", 2);

    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn poll_closes_while_votes_keep_coming_and_counts_each() -> anyhow::Result<()> {
        with_service(async |Service { pool, store, .. }| {
            sqlx::query("INSERT INTO polls (id) VALUES ('lunch')").execute(pool).await?;
            let saga = poll(store.clone(), Duration::from_millis(300))?;
            let _worker = saga.worker().start();
            let voter = async || {
                let mut counted = 0;
                while vote(pool, "lunch").await? {
                    counted += 1;
                }
                anyhow::Ok(counted)
            };
            let closing = async { anyhow::Ok(saga.run("lunch", &()).await?) };
            let all = async { tokio::try_join!(voter(), voter(), closing) };
            let (one, other, result) = timeout(DEADLINE, all).await??;
            ensure!(one + other > 0 && result.output() == Some(&(one + other)), "{result:?}");
            Ok(())
        })
        .await
    }
}

mod children {
    use super::{DEADLINE, Service, ensure, timeout, with_service};

    manual::block!("how_to_saga_recipes", 3);

    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn parent_hears_of_shipped_refused_and_cancelled_children() -> anyhow::Result<()> {
        with_service(async |Service { broker, pool, store, .. }| {
            let (order, shipment) = sagas(store.clone())?;
            broker.watch_saga(&order);
            let _orders = order.worker().start();
            let addresses = ["Lima", "Oslo", "", "Rome"].map(str::to_owned).to_vec();
            let _ = order.start("o-1", &addresses).await?;
            broker.wait_until_idle(DEADLINE).await?;
            let mut tx = pool.begin().await?;
            let _ = shipment.cancel(&mut tx, "o-1-3", "the customer asked").await?;
            tx.commit().await?;

            let _shipments = shipment.worker().start();
            let result = timeout(DEADLINE, order.run("o-1", &addresses)).await??;
            ensure!(result.output() == Some(&2), "{result:?}");
            Ok(())
        })
        .await
    }
}

mod membership {
    use acemq::{
        OutboxStore as _, Saga,
        saga::{SagaFilter, StepContext},
    };

    use super::{DEADLINE, OutboxRelay, Router, Service, ensure, with_service};

    manual::block!("how_to_saga_recipes", 4);

    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn each_period_is_charged_until_member_stops() -> anyhow::Result<()> {
        with_service(async |Service { broker, mq, pool, inbox, outbox, store }| {
            sqlx::query("INSERT INTO memberships (id) VALUES ('ada')").execute(pool).await?;
            let bank = async |_: String, _: StepContext| anyhow::Ok(());
            let charge = Saga::durable("charge", store.clone()).external_action("bank", bank);
            let charge = charge.pivot().build()?;
            let router = Router::with_state((mq.clone(), outbox.clone(), charge.clone()));
            let renewals = mq.subscribe("renewals", router.on_event(renew));
            let _renewals = renewals.in_transaction(inbox.clone()).await?;
            let _relay = OutboxRelay::builder(mq, outbox.clone()).start();

            mq.send(&RenewalDue { member: "ada".to_owned(), period: 1 }).await?;
            broker.wait_until_idle(DEADLINE).await?;
            outbox.fast_forward(PERIOD).await?;
            broker.wait_until_idle(DEADLINE).await?;
            sqlx::query("UPDATE memberships SET is_active = FALSE").execute(pool).await?;
            outbox.fast_forward(PERIOD).await?;
            broker.wait_until_idle(DEADLINE).await?;

            let charges = charge.instances().list(&SagaFilter::new()).await?;
            let ids = Vec::from_iter(charges.iter().map(|charge| &*charge.id));
            ensure!(ids == ["ada-1", "ada-2"], "{ids:?}");
            ensure!(outbox.counts().await?.scheduled == 0);
            Ok(())
        })
        .await
    }
}
