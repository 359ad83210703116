//! Runs `web_shop` on a broker that an operator has provisioned.

use testkit::{BrokerVersion, VirtualHost};

use super::*;

// promise: PV-2
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn definitions_file_suffices_without_configure_permission() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    host.import(include_str!("../../../web_shop/definitions.json")).await;
    let user = host.node().add_user().await;
    host.ctl(&["set_permissions", &user, "^$", ".*", ".*"]).await;
    let url = host.url().replace("guest:guest", &format!("{user}:secret"));
    let (log, writer) = std::io::pipe().expect("a pipe");
    let shop = Replica::logging_to(writer.into(), &["--broker", &url]);

    assert_eq!([shop.place("o-1"), shop.pay("o-1")], [201, 204]);
    eventually("it ships", SOON, async || shop.history("o-1") == SHIPPED).await;
    assert_eq!(shop.post("/orders", r#"{"id": "o-2", "item": "a piano"}"#), 201);
    let has_failed = async || shop.history("o-2").iter().any(|step| step == "packing failed");
    eventually("its dead letter is handled", SOON, has_failed).await;
    shop.shut_down().await;

    let log = std::io::read_to_string(log).expect("its log");
    let mut warnings = log.lines().filter(|line| line.contains("WARN") && !line.contains("sqlx"));
    assert!(warnings.all(|line| line.contains("dead-lettered")), "{log}");
}
