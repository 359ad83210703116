//! The broker reports neither a channel nor acknowledgements for a consumer that uses AMQP 1.0.

use acemq::{HandlerError, Message, Queue, consume::Router, management::Management};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, eventually};

use super::{PATIENCE, Site, ordering::reported};
use crate::support::Run as _;

/// Accepts one message of `ledger` a second, with the client that the broker ships for its shovels.
const CONSUMER: &str = r#"
    spawn(fun() ->
        {ok, Options} = amqp10_client:parse_uri("URL"),
        {ok, Connection} = amqp10_client:open_connection(Options),
        {ok, Session} = amqp10_client:begin_session_sync(Connection),
        {ok, Link} = amqp10_client:attach_receiver_link(Session, <<"a">>, <<"/queues/ledger">>, unsettled),
        receive {amqp10_event, {link, _, _}} -> ok end,
        ok = amqp10_client:flow_link_credit(Link, 500, never),
        [receive {amqp10_msg, _, Message} -> timer:sleep(1000), amqp10_client:accept_msg(Link, Message) end
            || _ <- lists:seq(1, 500)]
    end)."#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak; needs RabbitMQ"]
async fn working_consumer_is_neither_dead_nor_stalled() {
    let plugins = vec!["rabbitmq_management", "rabbitmq_shovel"];
    let options = BrokerOptions { version: BrokerVersion::V4, plugins, ..BrokerOptions::default() };
    let broker = OwnBroker::start_with(options).await;
    let mut site = Site::new(broker.url(), "orders".to_owned()).await;
    site.management = broker.management_url();
    let ledger = Queue::new("ledger").single_active_consumer().argument("x-delivery-limit", -1);
    site.mq.declare_queue(&ledger).await.unwrap();
    site.mq.publisher::<u32>("", "ledger").send_all(&[1; 500]).await.unwrap();
    broker.ctl(&["eval", &CONSUMER.replace("URL", &site.url)]).await;
    let management = Management::at(&site.management).build().unwrap();
    eventually("the statistics show progress", PATIENCE, async || {
        let ledger = management.queue("ledger").await.unwrap().unwrap();
        matches!(ledger.messages_unacknowledged, Some(1..495))
    })
    .await;

    // Once this queue is reported, the other has had messages for over a minute too.
    let fail = async |_: Message<u32>| Err::<(), HandlerError>("no such tenant".into());
    let router = Router::new().on("waiting", fail);
    let _waiting = site.mq.subscribe("waiting", router).ordered().await.unwrap();
    site.mq.send_to_queue("waiting", &1).ordering_key("a").await.unwrap();
    eventually("a minute has passed", 3 * PATIENCE, async || {
        management.is_stalled("waiting", PATIENCE).await.unwrap()
    })
    .await;
    reported(&site, "waiting", &["warning waiting: a key waits"]).await;
    site.command("doctor ledger --strict").ended().done();
}
