//! The console names the true cause of what it cannot show, and warns once.

use axum::{Router, http::StatusCode};
use testkit::{BrokerVersion, VirtualHost};
use tokio::{net::TcpListener, sync::watch, time::timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{
    PATIENCE,
    running::{Console, command},
};
use crate::support::{Finish as _, closed_port};

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn empty_broker_is_not_blamed_on_the_management_api() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let management = host.management_url();
    for (arguments, said) in [
        (&["--management", &management][..], "lists none in this virtual host"),
        (&["orders"], "None exists for the names on the command line"),
        (&[], "Without the management API"),
    ] {
        let console = Console::start(command(arguments).env("ACEMQ_URL", host.url())).await;
        for page in ["/", "/dead-letters"] {
            console.until(page, said).await;
        }
        for page in ["/", "/search?search=o-1"] {
            let page = console.get(page).await.body;
            assert_eq!(page.contains("Without the management API"), arguments.is_empty(), "{page}");
        }
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn password_in_management_flag_is_warned_about_once() {
    let (requests, mut counted) = watch::channel(0);
    let api = Router::new().fallback(async move || {
        requests.send_modify(|count| *count += 1);
        StatusCode::UNAUTHORIZED
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://ops:s3cret@{}", listener.local_addr().unwrap());
    let _api = AbortOnDropHandle::new(tokio::spawn(axum::serve(listener, api).into_future()));
    let mut command = command(&["--management", &url, "--read-only"]);
    let mut console = command.env("ACEMQ_URL", testkit::amqp4_url()).spawn().unwrap();
    let has_repeated = timeout(PATIENCE, counted.wait_for(|count| *count >= 3)).await.is_ok();
    console.kill().unwrap();
    let said = console.finish().stderr;
    assert!(has_repeated && said.matches("can read the password").count() == 1, "{said}");
}

mod slow {
    use super::*;

    #[tokio::test]
    #[ignore = "slow"]
    async fn stopped_database_gets_no_advice_on_the_pool() {
        let (port, _socket) = closed_port();
        let mut command = command(&[]);
        command.env("ACEMQ_URL", testkit::amqp4_url());
        command.env("ACEMQ_DATABASE_URL", format!("postgres://ada@127.0.0.1:{port}/shop"));
        let console = Console::start(&mut command).await;
        let (overview, search) = tokio::join!(
            console.until("/", "The database is unavailable"),
            console.until("/search?search=o-1", "is unavailable")
        );
        for page in [overview.body, search.body] {
            assert!(page.contains("accepts no connection") && !page.contains("pool"), "{page}");
        }
    }
}
