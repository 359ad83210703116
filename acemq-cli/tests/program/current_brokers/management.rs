//! From 4.3.7, the management API gives one answer for everything that is missing or forbidden.

use std::fs;

use acemq::{ErrorKind, Queue, management::Management};
use testkit::{BrokerVersion, Nginx, VirtualHost};

use crate::support::{Run as _, acemq};

/// The management API of 4.3.7, whose other errors are reworded too.
async fn rewording(host: &VirtualHost) -> Nginx {
    let api = host.node().management_url().replace("guest:guest@", "");
    Nginx::start(&format!(
        r#"default_type application/json;
        location / {{ proxy_pass {api}; proxy_intercept_errors on; }}
        error_page 404 = @missing;
        error_page 401 = @denied;
        location @missing {{ return 404 '{{"error":"not_found","reason":"Not Found"}}'; }}
        location @denied {{ return 401 '{{"error":"denied","reason":"Denied"}}'; }}"#
    ))
    .await
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs RabbitMQ and nginx"]
    async fn topology_creates_a_queue_and_doctor_finds_a_deleted_exchange() {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        let proxy = rewording(&host).await;
        let api = format!("http://{}/{}", proxy.address(), host.name());
        let file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
        fs::write(&file, "[[queues]]\nname = 'orders'\n").unwrap();
        let run = |arguments: &[&str]| {
            let mut command = acemq([]);
            command.args(arguments).env("ACEMQ_URL", host.url());
            command.env("ACEMQ_MANAGEMENT_URL", &api).ended()
        };
        for (verb, code) in [("validate", 5), ("plan", 0), ("apply", 0), ("validate", 0)] {
            let ended = run(&["topology", verb, file.path().to_str().unwrap()]);
            assert_eq!(ended.code, Some(code), "{verb}: {}", ended.stderr);
        }

        let mq = acemq::connect(host.url()).await.unwrap();
        mq.declare_queue(&Queue::new("billing").dead_letters()).await.unwrap();
        mq.delete_exchange("acemq.dlx").await.unwrap();
        let report = run(&["doctor", "--json"]).text();
        assert!(report.contains("exchange acemq.dlx does not exist"), "{report}");
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs RabbitMQ and nginx"]
    async fn missing_object_is_told_from_missing_access_whatever_the_wording() {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        let (node, proxy) = (host.node(), rewording(&host).await);
        let api = |login: &str, vhost: &str| {
            Management::at(format!("http://{login}@{}/{vhost}", proxy.address())).build().unwrap()
        };
        for (tag, has_access, expected) in [
            ("management", true, Ok(None)),
            ("management", false, Err(ErrorKind::Refused)),
            ("monitoring", true, Ok(None)),
            ("administrator", false, Ok(None)),
        ] {
            let user = node.add_user().await;
            node.ctl(&["set_user_tags", &user, tag]).await;
            if has_access {
                host.ctl(&["set_permissions", &user, "", "", ""]).await;
            }
            let login = format!("{user}:secret");
            let (own, nowhere) = (api(&login, host.name()), api(&login, "nowhere"));
            let queue = own.queue("none").await.map(|found| found.map(drop));
            let exchange = own.exchange("none").await.map(|found| found.map(drop));
            for found in [queue, exchange] {
                assert_eq!(found.map_err(|error| error.kind()), expected, "{tag}");
            }
            // Only an administrator is told that a virtual host does not exist.
            let kind =
                if tag == "administrator" { ErrorKind::NotFound } else { ErrorKind::Refused };
            assert_eq!(nowhere.queue("none").await.unwrap_err().kind(), kind, "{tag}");
            assert_eq!(nowhere.queues().await.unwrap_err().kind(), kind, "{tag}");
            if tag == "management" {
                assert_eq!(own.nodes().await.unwrap_err().kind(), ErrorKind::Refused);
            }
        }
        let wrong = api("guest:wrong", host.name()).queues().await.unwrap_err();
        assert_eq!(wrong.kind(), ErrorKind::Authentication);
    }
}
