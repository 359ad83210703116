//! Topology plans that use the management API.

use acemq::{
    ErrorKind, Exchange, Queue, Topology, management::Management, topology::PlannedStatus,
};
use serde_json::{Value, json};
use testkit::VirtualHost;

use super::{management, management_of, on_both_versions};

const SOON: std::time::Duration = std::time::Duration::from_secs(30);

on_both_versions! {
    VirtualHost::create;

    async fn only_new_ordered_queues_have_disconnected_timeout_and_none_drifts(broker: VirtualHost) {
        let mq = acemq::connect(broker.url()).await.unwrap();
        let management = management(&broker.management_url());
        let old = |name| Queue::new(name).quorum_dead_letters().single_active_consumer();
        let old = |name| old(name).argument("x-delivery-limit", i32::MAX);
        mq.declare_queue(&old("old")).await.unwrap();
        mq.declare_queue(&Queue::new("new").ordered()).await.unwrap();
        mq.partitions("ledger", 1).await.unwrap();
        let timeout = "x-consumer-disconnected-timeout";
        mq.declare_queue(&Queue::new("own").argument(timeout, 5).ordered()).await.unwrap();
        for (name, expected) in [("old", None), ("new", Some(0)), ("ledger.p0", Some(0)), ("own", Some(5))] {
            let queue = management.queue(name).await.unwrap().unwrap();
            assert_eq!(queue.arguments.get(timeout).and_then(|it| it.as_i64()), expected, "{name}");
        }
        for queue in [Queue::new("old").ordered(), Queue::new("new").ordered(), old("new")] {
            mq.validate_with(&management, &queue.into()).await.unwrap();
        }
    }

    async fn plan_reports_present_and_other_bindings(broker: VirtualHost) {
        let mq = acemq::connect(broker.url()).await.unwrap();
        let management = management(&broker.management_url());
        let topology = Topology::new()
            .exchange(Exchange::topic("orders"))
            .queue(Queue::new("orders.new").dead_letters())
            .queue(Queue::new("orders.quick").classic())
            .bind("orders.new", "orders", "order.*");
        let before = mq.plan_with(&management, &topology).await.unwrap();
        assert_eq!(before.changes().count(), before.objects().len(), "{before}");
        assert!(before.notes().is_empty() && before.other_bindings().is_empty(), "{before}");

        mq.apply(&topology).await.unwrap();
        let all = mq.plan_with(&management, &topology).await.unwrap();
        assert_eq!(all.changes().count(), 0, "{all}");
        assert!(all.objects().iter().all(|it| it.status == PlannedStatus::Present), "{all}");
        assert!(all.to_string().contains("\n  present  binding orders.new <- orders [order.*]"), "{all}");
        let blind = mq.plan(&topology).await.unwrap();
        assert!(blind.to_string().contains("\n  create   binding orders.new <- orders [order.*]"), "{blind}");
        assert!(blind.to_string().contains("\n  note     bindings, policies and some arguments"), "{blind}");

        mq.declare(&Topology::new().bind("orders.new", "amq.topic", "#")).await.unwrap();
        let more = topology.bind("orders.new", "orders", "refund.*");
        let plan = mq.plan_with(&management, &more).await.unwrap();
        let changes: Vec<String> = plan.changes().map(|it| it.object.to_string()).collect();
        assert_eq!(changes, ["binding orders.new <- orders [refund.*]"]);
        assert!(plan.to_string().contains("\n  other    binding orders.new <- amq.topic [#]"), "{plan}");
        let read: Value = serde_json::from_str(&plan.to_json()).unwrap();
        assert_eq!(
            read["other_bindings"],
            json!([{
                "object": "binding", "queue": "orders.new", "exchange": "amq.topic", "routing_key": "#"
            }])
        );
        // Objects that the plan only reports are left unchanged.
        mq.apply(&more).await.unwrap();
        assert_eq!(management.bindings_of("orders.new").await.unwrap().len(), 3);

        mq.declare(&Topology::new().bind_exchange("orders", "amq.fanout", "")).await.unwrap();
        let linked = more.bind_exchange("orders", "amq.topic", "order.#");
        let plan = mq.plan_with(&management, &linked).await.unwrap();
        let changes: Vec<String> = plan.changes().map(|it| it.object.to_string()).collect();
        assert_eq!(changes, ["binding exchange orders <- amq.topic [order.#]"]);
        assert!(plan.to_string().contains("\n  other    binding exchange orders <- amq.fanout []"), "{plan}");
        mq.apply(&linked).await.unwrap();
        assert_eq!(mq.plan_with(&management, &linked).await.unwrap().changes().count(), 0);
        assert!(management.exchange_bindings_of("missing").await.unwrap().is_empty());
        mq.close().await.unwrap();
    }

    async fn plan_with_shows_drift_that_redeclare_accepts(broker: VirtualHost) {
        let mq = acemq::connect(broker.url()).await.unwrap();
        let management = management(&broker.management_url());
        let exchange = |note: &str| Topology::from(Exchange::topic("orders").argument("x-note", note));
        mq.declare(&exchange("old")).await.unwrap();
        assert!(!mq.plan(&exchange("new")).await.unwrap().has_drift());
        let plan = mq.plan_with(&management, &exchange("new")).await.unwrap();
        assert!(plan.has_drift(), "{plan}");
        assert!(
            plan.to_string().contains(
                "\n  DRIFT    exchange orders (topic) — x-note is old there and new here; \
                 redeclaring succeeds but changes nothing"
            ),
            "{plan}"
        );
        assert!(!mq.plan_with(&management, &exchange("old")).await.unwrap().has_drift());

        // The broker reports only the first difference, but the plan lists all of them.
        let queue = || Queue::new("orders.quick").classic();
        mq.declare(&queue().argument("x-max-length", 5).argument("x-expires", 60_000).into()).await.unwrap();
        let other = queue().argument("x-max-length", 6).argument("x-message-ttl", 10).into();
        let plan = mq.plan_with(&management, &other).await.unwrap();
        assert!(
            plan.to_string().ends_with(
                "— x-expires is 60000 there and not set here, x-max-length is 5 there and 6 here, \
                 x-message-ttl is not set there and 10 here"
            ),
            "{plan}"
        );
        mq.close().await.unwrap();
    }

    async fn plan_names_effective_policies(broker: VirtualHost) {
        let mq = acemq::connect(broker.url()).await.unwrap();
        let management = management(&broker.management_url());
        let topology = Topology::from(Exchange::topic("orders")).queue(Queue::new("orders.new"));
        mq.declare(&topology).await.unwrap();
        let set = [r#"{"max-length":5}"#, r#"{"alternate-exchange":"amq.fanout"}"#];
        broker.ctl(&["set_policy", "--apply-to", "queues", "short", "^orders", set[0]]).await;
        broker.ctl(&["set_policy", "--apply-to", "exchanges", "lost", "^orders", set[1]]).await;
        testkit::eventually("the policies apply", SOON, async || {
            let plan = mq.plan_with(&management, &topology).await.unwrap();
            plan.notes() == [
                "policy \"lost\" applies to exchange orders",
                "policy \"short\" sets max-length=5 on queue orders.new",
            ]
        })
        .await;
        assert!(!mq.plan_with(&management, &topology).await.unwrap().has_drift());
        mq.close().await.unwrap();
    }

    async fn plan_with_checks_without_configure_permission(broker: VirtualHost) {
        let admin = acemq::connect(broker.url()).await.unwrap();
        let topology = Topology::from(Exchange::topic("orders")).queue(Queue::new("orders.new"));
        admin.apply(&topology).await.unwrap();
        let user = broker.node().add_user().await;
        broker.node().ctl(&["set_user_tags", &user, "management"]).await;
        broker.ctl(&["set_permissions", &user, "^$", ".*", ".*"]).await;
        let login = format!("{user}:secret");
        let service = acemq::connect(broker.url().replace("guest:guest", &login)).await.unwrap();
        let management = management_of(broker.node(), &login, broker.name());
        let blind = service.plan(&topology).await.unwrap();
        let is_unknown = |it: &acemq::topology::PlannedObject| matches!(it.status, PlannedStatus::Unknown { .. });
        assert!(blind.objects().iter().all(is_unknown), "{blind}");
        let plan = service.plan_with(&management, &topology).await.unwrap();
        assert!(plan.objects().iter().all(|it| it.status == PlannedStatus::Present), "{plan}");
        let other = Topology::from(Queue::new("orders.new").argument("x-max-length", 5));
        let plan = service.plan_with(&management, &other).await.unwrap();
        assert!(plan.to_string().contains("x-max-length is not set there and 5 here"), "{plan}");
        service.close().await.unwrap();
        admin.close().await.unwrap();
    }

    async fn plan_with_rejects_wrong_vhost_or_port(broker: VirtualHost) {
        broker.node().ctl(&["add_vhost", "other"]).await;
        let mq = acemq::connect(broker.url()).await.unwrap();
        let topology = Topology::from(Queue::new("orders.new"));
        let elsewhere = management_of(broker.node(), "guest:guest", "other");
        mq.apply(&topology).await.unwrap();
        let error = mq.plan_with(&elsewhere, &topology).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains("/other has not"), "{error}");

        // The AMQP port.
        let amqp = Management::at(broker.node().url().replace("amqp", "http")).build().unwrap();
        mq.plan_with(&amqp, &topology).await.unwrap_err();
        mq.plan(&topology).await.unwrap();
        mq.close().await.unwrap();
    }
}
