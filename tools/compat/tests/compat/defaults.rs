//! The guide's shop is right with default settings.

mod soak {
    use std::{env, future::pending, time::Duration};

    use acemq::{Message, Queue, consume::Router};
    use anyhow::{Result, ensure};
    use testkit::{BrokerOptions, BrokerVersion, OwnBroker, Signal, eventually};
    use tokio::{sync::mpsc, time::timeout};

    use crate::{DEADLINE, site::Site};

    const KILLS: i32 = 10;

    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ and PostgreSQL"]
    async fn keyed_events_under_kills_take_effect_once_and_in_order() -> Result<()> {
        let (mut site, program) = (Site::new().await?, env::current_exe()?);
        site.replicas.start([(); 3].map(|()| site.command(&program))).await;

        // All die in the middle of a backlog, so that some records stay claimed.
        site.change_addresses(5_000).await?;
        site.until_labels(1).await;
        for _ in 0..3 {
            site.replicas.stop_oldest(Signal::KILL).await;
        }
        site.replicas.start([(); 3].map(|()| site.command(&program))).await;

        for _ in 0..KILLS {
            site.change_addresses(5_000 / KILLS).await?;
            site.until_labels(site.labels().await? + 100).await;
            site.replicas.stop_oldest(Signal::KILL).await;
            site.replicas.start([site.command(&program)]).await;
        }
        site.finish().await
    }

    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ, PostgreSQL and libfaketime"]
    async fn racing_writers_under_kills_and_clock_steps_keep_commit_order() -> Result<()> {
        /// The seconds by which the database's clock is wrong after each step. It ends up behind.
        const OFFSETS: [i32; 10] = [-20, -40, 0, -10, -30, 10, 0, -5, -20, -40];
        let (mut site, program) = (Site::new().await?, env::current_exe()?);
        site.replicas.start([(); 3].map(|()| site.command(&program))).await;
        for offset in OFFSETS {
            site.request_changes(1_000).await?;
            site.until_requests_left(700).await;
            site.database.set_clock(offset);
            site.until_requests_left(400).await;
            site.replicas.stop_oldest(Signal::KILL).await;
            site.replicas.start([site.command(&program)]).await;
        }
        site.finish().await
    }

    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ"]
    async fn standby_takes_over_from_lost_node_at_once_and_in_order() -> Result<()> {
        const MESSAGES: u32 = 30;
        /// Less than the 60 s that RabbitMQ 4.3 waits by default.
        const TAKEOVER: Duration = Duration::from_secs(40);
        const MOVE_LEADER: &str = r#"Name = rabbit_misc:r(<<"/">>, queue, <<"shipping">>),
            {ok, Queue} = rabbit_amqqueue:lookup(Name),
            rabbit_quorum_queue:transfer_leadership(Queue, hd(nodes()))."#;
        let options = BrokerOptions { version: BrokerVersion::V4, ..BrokerOptions::default() };
        let mut nodes = OwnBroker::start_cluster(options, 3).await;
        let (sender, mut started) = mpsc::unbounded_channel();
        let mut replicas = Vec::new();
        let publisher = acemq::connect(nodes[0].url()).await?;
        publisher.declare_queue(&Queue::new("shipping").ordered()).await?;
        // The first replica hangs with a full prefetch.
        for (node, hangs) in [(&nodes[2], true), (&nodes[0], false)] {
            let sender = sender.clone();
            let ship = move |order: Message<u32>| {
                let sent = sender.send(*order.payload());
                async move { if hangs { pending().await } else { anyhow::Ok(sent?) } }
            };
            let mq = acemq::connect(node.url()).await?;
            let shipping = mq.subscribe("shipping", Router::new().on("shipping", ship));
            replicas.push((shipping.ordered().await?, mq));
        }
        for number in 0..MESSAGES {
            publisher.send_to_queue("shipping", &number).ordering_key("order-1").await?;
        }
        ensure!(timeout(DEADLINE, started.recv()).await? == Some(0));

        nodes[2].kill();
        let peers = async || nodes[0].ctl(&["eval", "length(nodes())."]).await;
        eventually("the loss is noticed", DEADLINE, async || peers().await.trim() == "1").await;
        nodes[0].ctl(&["eval", MOVE_LEADER]).await;
        for expected in 0..MESSAGES {
            let number = timeout(TAKEOVER, started.recv()).await?;
            ensure!(number == Some(expected), "{number:?} came instead of {expected}");
        }
        Ok(())
    }
}
