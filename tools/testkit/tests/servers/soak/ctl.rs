//! Commands that bypass `rabbitmqctl` have the effect that it reports.

use testkit::{BrokerVersion, VirtualHost, unique};

async fn changes_are_exported(version: BrokerVersion) {
    let host = VirtualHost::create(version).await;
    let user = unique("a \"b\" ü");
    host.node().ctl(&["add_user", &user, "secret"]).await;
    host.node().ctl(&["set_user_tags", &user, "policymaker"]).await;
    host.node().ctl(&["set_user_limits", &user, r#"{"max-channels": 71}"#]).await;
    host.ctl(&["set_permissions", &user, "^c$", "^w$", "^r$"]).await;
    host.ctl(&["set_policy", "--apply-to", "queues", "p", "^p", r#"{"max-length":72}"#]).await;
    host.ctl(&["set_operator_policy", "o", "^o", r#"{"max-length":73}"#]).await;
    host.ctl(&["set_vhost_limits", r#"{"max-queues": 74}"#]).await;

    assert!(host.ctl(&["list_permissions"]).await.contains(&format!("{user}\t^c$\t^w$\t^r$")));
    let exported = host.node().ctl(&["export_definitions", "-"]).await;
    for part in [
        r#""tags":["policymaker"]"#,
        r#""max-channels":71"#,
        r#""apply-to":"queues""#,
        r#""max-length":72"#,
        r#""component":"operator_policy""#,
        r#""max-queues":74"#,
    ] {
        assert!(exported.contains(part), "{part} is not in {exported}");
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn changes_on_rabbitmq_3_are_exported() {
    changes_are_exported(BrokerVersion::V3).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn changes_on_rabbitmq_4_are_exported() {
    changes_are_exported(BrokerVersion::V4).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn list_queues_prints_the_requested_columns() {
    for version in [BrokerVersion::V3, BrokerVersion::V4] {
        let host = VirtualHost::create(version).await;
        let declare = format!(
            r#"Name = rabbit_misc:r(<<"{}">>, queue, <<"orders">>),
            element(1, rabbit_amqqueue:declare(Name, true, false, [], none, <<"guest">>))."#,
            host.name()
        );
        assert_eq!(host.ctl(&["eval", &declare]).await, "new\n");
        let queues = host.ctl(&["list_queues", "--no-table-headers", "messages", "name"]).await;
        assert_eq!(queues, "0\torders\n");
    }
}

#[tokio::test]
#[should_panic(expected = "no_such_user")]
#[ignore = "needs RabbitMQ"]
async fn failed_command_panics() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    host.ctl(&["set_permissions", "nobody", "", "", ""]).await;
}
