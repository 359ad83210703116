//! Credential rotation.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use acemq::{
    ErrorKind,
    connection::{ConnectionState, StateWatch},
    security::{Credentials, CredentialsProvider},
};
use testkit::{BrokerVersion, Node, Proxy, VirtualHost, amqp_url, unique};

const SOON: Duration = Duration::from_secs(30);

async fn wait_for(states: &mut StateWatch, wanted: impl FnMut(&ConnectionState) -> bool) {
    tokio::time::timeout(SOON, states.wait_for(wanted)).await.expect("the state in time");
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn failing_credentials_provider_is_retried() {
    let url = amqp_url();
    let mut proxy = Proxy::in_front_of(&url).await;
    let sealed = Arc::new(AtomicBool::new(true));
    let state = Arc::clone(&sealed);
    let provider = CredentialsProvider::function(move || {
        let sealed = state.load(Ordering::SeqCst);
        async move {
            match sealed {
                true => Err("the vault is sealed".into()),
                false => Ok(Credentials::new("guest", "guest")),
            }
        }
    });
    let connect = || {
        acemq::connect(proxy.url_for(&url).replace("guest:guest", "ada:wrong"))
            .credentials(provider.clone())
    };
    let error = connect().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Connect);
    assert!(error.to_string().contains("the vault is sealed"), "{error}");

    sealed.store(false, Ordering::SeqCst);
    let mq = connect().await.unwrap();
    let mut states = mq.publishing();
    sealed.store(true, Ordering::SeqCst);
    proxy.cut().await;
    proxy.restore().await;
    wait_for(&mut states, |state| {
        matches!(state, ConnectionState::Recovering { reason, .. } if reason.contains("sealed"))
    })
    .await;
    sealed.store(false, Ordering::SeqCst);
    wait_for(&mut states, |state| *state == ConnectionState::Connected).await;
    mq.close().await.unwrap();
}

#[tokio::test]
async fn hanging_credentials_provider_times_out() {
    let error = acemq::connect("amqp://127.0.0.1:1")
        .credentials(CredentialsProvider::function(std::future::pending))
        .connect_timeout(Duration::from_millis(50))
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    assert!(error.to_string().contains("load credentials"), "{error}");
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn refusal_names_the_line_break_that_ends_a_password() {
    let url = testkit::amqp4_url();
    let given = |password| acemq::connect(&*url).credentials(Credentials::new("guest", password));
    let in_url = acemq::connect(url.replace("guest:guest", "guest:guest%0A"));
    for connect in [given("guest\n"), given("guest\r\n"), given("guest\r"), in_url] {
        let error = connect.await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Authentication);
        assert!(error.to_string().contains("the password ends in a line break"), "{error}");
    }
    let error = given("wrong").await.unwrap_err();
    assert!(error.to_string().ends_with("check the user and the password"), "{error}");
}

#[cfg(feature = "_all-tests")]
mod slow {
    use super::*;

    #[tokio::test]
    #[ignore = "needs RabbitMQ"]
    async fn password_may_contain_any_character() {
        let broker = Node::managed(BrokerVersion::V3).await;
        let at = broker.url().split_once('@').unwrap().1.to_owned();
        let password = " p@ss/w:ö,rd?#%[]\"'&=+\\ ";
        broker.ctl(&["add_user", "a b/c", password]).await;
        broker.ctl(&["set_permissions", "a b/c", ".*", ".*", ".*"]).await;
        let encoded: String = password.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let by_address = acemq::connect(format!("amqp://a%20b%2Fc:{encoded}@{at}"));
        let by_provider =
            acemq::connect(format!("amqp://{at}")).credentials(Credentials::new("a b/c", password));
        for connect in [by_address, by_provider] {
            connect.await.unwrap().close().await.unwrap();
        }
    }

    /// The broker's URL with this text in place of its `user:password@`.
    fn url_with(login: &str, broker: &VirtualHost) -> String {
        format!("amqp://{login}{}", broker.url().split_once('@').unwrap().1)
    }

    #[tokio::test]
    #[ignore = "needs RabbitMQ"]
    async fn file_is_split_only_after_user_of_url() {
        let broker = VirtualHost::create(BrokerVersion::V3).await;
        let user = unique("ada");
        broker.node().ctl(&["add_user", &user, "hush:hush"]).await;
        broker.ctl(&["set_permissions", &user, ".*", ".*", ".*"]).await;
        let file = tempfile::NamedTempFile::new().unwrap();
        let connect = async |text: &str| {
            std::fs::write(&file, text).unwrap();
            let provider = CredentialsProvider::file(file.path());
            acemq::connect(url_with(&format!("{user}@"), &broker)).credentials(provider).await
        };
        for text in [&format!("{user}:hush:hush"), "hush:hush"] {
            connect(text).await.unwrap().close().await.unwrap();
        }
        let error = connect("hush:wrong").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Authentication);
        assert!(!error.to_string().contains("hush"), "{error}");
        assert!(error.to_string().contains("remove the user from the URL"), "{error}");
    }

    #[tokio::test]
    #[ignore = "needs RabbitMQ"]
    async fn rotated_credentials_apply_on_reconnect() {
        let broker = VirtualHost::create(BrokerVersion::V3).await;
        let user = unique("ada");
        broker.node().ctl(&["add_user", &user, "one:hush"]).await;
        broker.ctl(&["set_permissions", &user, ".*", ".*", ".*"]).await;
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("login");
        std::fs::write(&file, format!("{user}:one:hush\n")).unwrap();
        let (log, _guard) = testkit::logs::of_this_thread();
        let mq = acemq::connect(url_with("", &broker))
            .credentials(CredentialsProvider::file(&file))
            .await
            .unwrap();
        let mut states = mq.publishing();
        let address = states.address().unwrap();
        assert!(address.starts_with(&format!("amqp://{user}@")), "{address}");

        broker.node().ctl(&["change_password", &user, "two hush"]).await;
        broker.ctl(&["close_all_connections", "the password was changed"]).await;
        wait_for(
            &mut states,
            |state| matches!(state, ConnectionState::Recovering { attempt, .. } if *attempt > 1),
        )
        .await;
        let ConnectionState::Recovering { reason, .. } = states.current() else {
            panic!("{:?}", states.current())
        };
        assert!(reason.contains("check the user and the password"), "{reason}");

        std::fs::write(&file, format!("{user}:two hush")).unwrap();
        wait_for(&mut states, |state| *state == ConnectionState::Connected).await;
        mq.declare_queue(&acemq::Queue::new("orders")).await.unwrap();
        mq.send_to_queue("orders", "o-1").await.unwrap();
        mq.close().await.unwrap();
        assert_eq!(log.lines_with(&["hush"]), Vec::<String>::new());
    }
}
