use std::{assert_matches, time::Instant};

use testkit::{BrokerOptions, Node, OwnBroker, Proxy};
use tokio::{
    io::AsyncReadExt as _,
    net::{TcpListener, TcpStream},
    time::timeout,
};

use super::*;
use crate::{
    error::{Error, ErrorKind},
    transport::{ConsumeEnd, LinkState},
};

async fn refused(url: &str) -> Error {
    AmqpTransport::new(url).unwrap().dial(options()).await.unwrap_err()
}

/// Reads until the other side has closed.
async fn closed(mut socket: TcpStream) {
    let mut bytes = Vec::new();
    // A reset also counts as closed.
    let end = timeout(BOUND, socket.read_to_end(&mut bytes)).await;
    assert!(end.is_ok(), "the socket is still open");
}

#[tokio::test]
async fn silent_peer_times_out_and_socket_closes() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("amqp://guest:hush@{}", listener.local_addr().unwrap());
    let transport = AmqpTransport::new(&url).unwrap();
    let bound = Duration::from_millis(300);
    let start = Instant::now();
    let dial = transport.dial(DialOptions { step_timeout: bound, ..options() });
    let (error, accepted) = tokio::join!(dial, listener.accept());
    let error = error.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    assert!(start.elapsed() < Duration::from_secs(5));
    assert!(!format!("{error:?}").contains("hush"));
    closed(accepted.unwrap().0).await;
}

#[tokio::test]
async fn cancelled_dial_closes_socket() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let transport =
        AmqpTransport::new(&format!("amqp://{}", listener.local_addr().unwrap())).unwrap();
    let (accepted, _) = tokio::select! {
        accepted = async {
            let accepted = listener.accept().await.unwrap();
            // The header shows that the handshake has started.
            let mut header = [0; 8];
            let mut socket = accepted.0;
            socket.read_exact(&mut header).await.unwrap();
            (socket, header)
        } => accepted,
        result = transport.dial(options()) => panic!("{result:?}"),
    };
    closed(accepted).await;
}

#[tokio::test]
async fn non_amqp_peer_is_connect_error() {
    for greeting in ["", "HTTP/1.1 400 Bad Request\r\n\r\n", "AMQP\x00\x01\x00\x00"] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("amqp://{}", listener.local_addr().unwrap());
        let peer = async {
            use tokio::io::AsyncWriteExt as _;
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(greeting.as_bytes()).await.unwrap();
        };
        let start = Instant::now();
        let (error, ()) = tokio::join!(refused(&url), peer);
        assert_eq!(error.kind(), ErrorKind::Connect, "{greeting:?}: {error:?}");
        assert!(start.elapsed() < Duration::from_secs(5), "{greeting:?}");
    }
}

#[tokio::test]
async fn unreachable_host_is_connect_error() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let free = listener.local_addr().unwrap();
    drop(listener);
    for url in [format!("amqp://{free}"), "amqp://no-such-host.invalid".to_owned()] {
        let error = refused(&url).await;
        assert_eq!(error.kind(), ErrorKind::Connect, "{error:?}");
        assert!(error.to_string().contains(url.strip_prefix("amqp://").unwrap()), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn refused_login_distinguishes_password_and_vhost() {
    for version in [testkit::BrokerVersion::V3, testkit::BrokerVersion::V4] {
        let broker = Node::managed(version).await;
        broker.ctl(&["add_vhost", "shop"]).await;
        let at = broker.url();
        let at = at.split_once('@').unwrap().1;
        let error = refused(&format!("amqp://guest:hush@{at}")).await;
        assert_eq!(error.kind(), ErrorKind::Authentication, "{error:?}");
        assert!(!format!("{error} {error:?}").contains("hush"));
        assert_eq!(testkit::said_once(&error).matches("Login was refused").count(), 1, "{error}");
        let error = refused(&format!("amqp://guest:guest@{at}/no%2Fshop")).await;
        assert_eq!(error.kind(), ErrorKind::NotFound, "{error:?}");
        assert!(error.to_string().contains("no/shop"), "{error}");
        for dots in [".", ".."] {
            broker.ctl(&["add_vhost", dots]).await;
            broker.ctl(&["set_permissions", "-p", dots, "guest", ".*", ".*", ".*"]).await;
            dial(&format!("amqp://guest:guest@{at}/{dots}")).await.close().await;
            let list_queues = ["list_queues", "--no-table-headers", "-p", dots, "name"];
            let used = broker.ctl(&list_queues).await;
            assert!(used.is_empty(), "{used}");
            let link = dial(&format!("amqp://guest:guest@{at}/{}", dots.replace('.', "%2e"))).await;
            let queue = declare(&link, Headers::new()).await;
            let used = broker.ctl(&list_queues).await;
            assert!(used.contains(&queue), "{used}");
            link.close().await;
        }
        broker.ctl(&["add_user", "eve", "secret"]).await;
        let error = refused(&format!("amqp://eve:secret@{at}/shop")).await;
        assert_eq!(error.kind(), ErrorKind::Refused, "{error:?}");
    }
}

const CHILD: &str = "ACEMQ_TEST_TLS_CHILD_URL";

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn server_certificate_needs_host_and_trusted_ca() {
    if let Ok(url) = std::env::var(CHILD) {
        // In the child process, which trusts the broker's CA.
        let link = dial(&url).await;
        assert!(link.exchange_exists("amq.topic").await.unwrap());
        link.close().await;
        let wrong = url.replace("localhost", "ip6-localhost.invalid");
        assert_eq!(refused(&wrong).await.kind(), ErrorKind::Connect);
        return;
    }
    let options = BrokerOptions { tls: true, ..BrokerOptions::default() };
    let broker = Node::shared(options).await;
    let url = broker.tls_url();
    let error = refused(&url).await;
    assert_eq!(error.kind(), ErrorKind::Tls, "{error:?}");
    // The plain port does not speak TLS.
    let error = refused(&broker.url().replace("amqp://", "amqps://")).await;
    assert_matches!(error.kind(), ErrorKind::Tls | ErrorKind::Connect, "{error:?}");
    let child = tokio::process::Command::from(testkit::rerun_this_test())
        .env(CHILD, &url)
        .env("SSL_CERT_FILE", broker.ca_file())
        .output();
    let child = child.await.unwrap();
    assert!(child.status.success(), "{}", String::from_utf8_lossy(&child.stderr));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn stalled_peer_fails_publishes_and_consumers() {
    let url = testkit::amqp_url();
    let proxy = Proxy::in_front_of(&url).await;
    let link = dial(&format!("{}?heartbeat=1", proxy.url_for(&url))).await;
    let queue = declare(&link, Headers::new()).await;
    let mut channel = subscribe(&link, &queue, 1).await;
    proxy.stall();
    let pending: Vec<_> =
        (0..100).map(|number| send(&link, message("", &queue, &format!("m-{number}")))).collect();
    for pending in pending {
        let lost = verdict(pending).await.unwrap_err();
        assert_matches!(lost, PublishFailure::Lost { written: true, .. });
    }
    let end = next(&mut channel).await;
    assert_matches!(end, ConsumeEvent::Ended(ConsumeEnd::Lost(_)));
    assert!(!channel.settler().ack(1));
    assert_matches!(*link.state().borrow(), LinkState::Ended(_));
    let late = verdict(send(&link, message("", &queue, "late"))).await.unwrap_err();
    assert_matches!(late, PublishFailure::Lost { written: false, .. });
    let start = Instant::now();
    link.close().await;
    link.close().await;
    channel.close().await.unwrap_err();
    assert!(start.elapsed() < Duration::from_secs(5));
    let again = dial(&url).await;
    again.delete_queue(&queue).await.unwrap();
    again.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn lost_connection_ends_link_and_releases_permits() {
    for (_, url) in testkit::brokers() {
        let mut proxy = Proxy::in_front_of(&url).await;
        let link = dial(&proxy.url_for(&url)).await;
        let queue = declare(&link, Headers::new()).await;
        let permits = Arc::new(tokio::sync::Semaphore::new(500));
        let mut verdicts = Vec::new();
        for number in 0..500 {
            let (sender, verdict) = oneshot::channel();
            let permit = Arc::clone(&permits).try_acquire_owned().ok();
            let answer = ConfirmSender { sender, permit };
            let message = Arc::new(message("", &queue, &format!("m-{number}")));
            link.publish(Publish::new(message, answer));
            verdicts.push(verdict);
            if number == 250 {
                proxy.cut().await;
            }
        }
        for pending in verdicts {
            let verdict = verdict(pending).await;
            assert_matches!(verdict, Ok(()) | Err(PublishFailure::Lost { .. }));
        }
        assert_eq!(permits.available_permits(), 500);
        let mut state = link.state();
        let ended = state.wait_for(|state| matches!(state, LinkState::Ended(_)));
        timeout(BOUND, ended).await.unwrap().unwrap();
        let again = dial(&url).await;
        again.delete_queue(&queue).await.unwrap();
        again.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn dropped_or_closed_link_closes_socket() {
    let url = testkit::amqp_url();
    let broker = url.split_once('@').unwrap().1.split('/').next().unwrap().to_owned();
    for close in [true, false] {
        // A local proxy, to observe both sockets closing.
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let to = format!("amqp://guest:guest@{}", listener.local_addr().unwrap());
        let broker = broker.clone();
        let relay = tokio::spawn(async move {
            let (mut ours, _) = listener.accept().await.unwrap();
            let mut theirs = TcpStream::connect(broker).await.unwrap();
            let _ = tokio::io::copy_bidirectional(&mut ours, &mut theirs).await;
        });
        let link = dial(&to).await;
        let exists = link.exchange_exists("amq.direct").await.unwrap();
        assert!(exists);
        if close {
            link.close().await;
        } else {
            drop(link);
        }
        timeout(BOUND, relay).await.expect("the socket is still open").unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn link_closes_cleanly_right_after_consumers() {
    let url = testkit::amqp_url();
    let other = dial(&url).await;
    let queue = declare(&other, Headers::new()).await;
    for _ in 0..20 {
        let link = dial(&url).await;
        let mut channels = Vec::new();
        for _ in 0..5 {
            channels.push(subscribe(&link, &queue, 1).await);
        }
        for channel in channels {
            channel.close().await.unwrap();
        }
        link.close().await;
        let LinkState::Ended(reason) = link.state().borrow().clone() else { panic!() };
        assert!(!reason.contains("invalid channel state"), "{reason}");
    }
    other.delete_queue(&queue).await.unwrap();
    other.close().await;
}

#[test]
#[ignore = "needs RabbitMQ"]
fn link_fails_fast_after_runtime_shutdown() {
    let url = testkit::amqp_url();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (link, channel) = runtime.block_on(async {
        let link = dial(&url).await;
        let queue = declare(&link, Headers::new()).await;
        let channel = subscribe(&link, &queue, 1).await;
        link.delete_queue(&queue).await.unwrap();
        (link, channel)
    });
    drop(runtime);
    let lost = tokio::runtime::Runtime::new().unwrap().block_on(async {
        assert!(!channel.settler().ack(1));
        verdict(send(&link, message("", "nowhere", "m-1"))).await.unwrap_err()
    });
    assert_matches!(lost, PublishFailure::Lost { written: false, .. });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn alarm_blocks_link_and_close_is_bounded() {
    let broker = OwnBroker::start().await;
    let link = dial(&broker.url()).await;
    let queue = declare(&link, Headers::new()).await;
    let mut state = link.state();
    broker.ctl(&["set_vm_memory_high_watermark", "0.000001"]).await;
    let pending = send(&link, message("", &queue, "m-1"));
    let blocked = state.wait_for(|state| matches!(state, LinkState::Blocked { .. }));
    timeout(BOUND, blocked).await.unwrap().unwrap();
    broker.ctl(&["set_vm_memory_high_watermark", "0.6"]).await;
    timeout(BOUND, state.wait_for(|state| *state == LinkState::Open)).await.unwrap().unwrap();
    verdict(pending).await.unwrap();

    broker.ctl(&["set_vm_memory_high_watermark", "0.000001"]).await;
    let pending = send(&link, message("", &queue, "m-2"));
    let blocked = state.wait_for(|state| matches!(state, LinkState::Blocked { .. }));
    timeout(BOUND, blocked).await.unwrap().unwrap();
    let start = Instant::now();
    link.close().await;
    assert!(start.elapsed() < Duration::from_secs(5));
    assert_matches!(verdict(pending).await, Err(PublishFailure::Lost { .. }));
}
