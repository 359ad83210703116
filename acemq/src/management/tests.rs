//! What the interface's peer may do, by servers of the test's own.

use std::{sync::Arc, time::Duration};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::error::{Error, ErrorKind};

/// A server that answers each request, of which it is given the first line, and then hangs up.
struct Server {
    port: u16,
    _task: AbortOnDropHandle<()>,
}

impl Server {
    async fn start(answer: impl Fn(&str) -> Vec<u8> + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let answer = Arc::new(answer);
        let task = tokio::spawn(async move {
            let mut open = tokio::task::JoinSet::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                let answer = Arc::clone(&answer);
                open.spawn(async move { serve(&mut stream, answer).await });
            }
        });
        Self { port, _task: AbortOnDropHandle::new(task) }
    }

    async fn answering(status: &str, kind: &str, body: &str) -> Self {
        let answer = response(status, kind, body);
        Self::start(move |_| answer.clone()).await
    }

    fn builder(&self) -> ManagementBuilder {
        Management::at(format!("http://ada:s3cret@127.0.0.1:{}", self.port))
    }

    fn management(&self) -> Management {
        self.builder().build().unwrap()
    }
}

async fn serve(stream: &mut TcpStream, answer: Arc<impl Fn(&str) -> Vec<u8>>) {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        let Ok(byte) = stream.read_u8().await else { return };
        request.push(byte);
    }
    let request = String::from_utf8(request).unwrap();
    let answer = answer(request.lines().next().unwrap_or_default());
    // The peer may hang up, where it is told more than it takes.
    let _ = stream.write_all(&answer).await;
}

fn response(status: &str, kind: &str, body: &str) -> Vec<u8> {
    let length = body.len();
    format!(
        "HTTP/1.1 {status}\r\ncontent-type: {kind}\r\ncontent-length: {length}\r\n\
         connection: close\r\n\r\n{body}"
    )
    .into_bytes()
}

async fn failure(management: &Management) -> Error {
    let error = management.cluster().await.unwrap_err();
    let mut shown = format!("{error} {error:?} {management:?}");
    let mut cause = std::error::Error::source(&error);
    while let Some(it) = cause {
        shown += &it.to_string();
        cause = it.source();
    }
    assert!(!shown.contains("s3cret") && shown.contains("http://ada@127.0.0.1:"), "{shown}");
    error
}

#[tokio::test]
async fn non_management_response_is_config_error() {
    for (status, kind, body) in [
        ("200 OK", "text/html", "<html>welcome</html>"),
        ("200 OK", "application/json", "<html>"),
        ("404 Not Found", "text/html", "<html>nothing here</html>"),
        ("301 Moved Permanently", "text/html", ""),
        ("400 Bad Request", "text/plain", "AMQP"),
    ] {
        let error = failure(&Server::answering(status, kind, body).await.management()).await;
        assert_eq!(error.kind(), ErrorKind::Config, "{status}: {error}");
        assert!(error.to_string().contains("is not from RabbitMQ's management API"), "{error}");
    }
}

#[tokio::test]
async fn path_prefix_precedes_the_api_path() {
    let server = Server::start(|line| match line {
        "GET /mq/admin/api/consumers/shop HTTP/1.1" => response("200 OK", "application/json", "[]"),
        _ => response("404 Not Found", "text/html", ""),
    })
    .await;
    let url = format!("http://127.0.0.1:{}/shop?path_prefix=/mq/admin", server.port);
    let builder = Management::at(url).credentials(&Credentials::new("ada", "s3cret"));
    assert!(builder.build().unwrap().consumers().await.unwrap().is_empty());
}

#[tokio::test]
async fn http_status_maps_to_error_kind() {
    let json = "application/json";
    for (status, body, kind) in [
        (
            "401 Unauthorized",
            r#"{"error":"not_authorized","reason":"Login failed"}"#,
            ErrorKind::Authentication,
        ),
        ("401 Unauthorized", "", ErrorKind::Authentication),
        ("401 Unauthorized", r#"{"error":"x","reason":"Not management user"}"#, ErrorKind::Refused),
        ("403 Forbidden", "", ErrorKind::Refused),
        (
            "404 Not Found",
            r#"{"error":"Object Not Found","reason":"Not Found"}"#,
            ErrorKind::NotFound,
        ),
        ("405 Method Not Allowed", r#"{"error":"x","reason":"y"}"#, ErrorKind::Unsupported),
        ("500 Internal Server Error", "", ErrorKind::Connect),
        ("503 Service Unavailable", r#"{"error":"x","reason":"y"}"#, ErrorKind::Connect),
        ("200 OK", r#"{"cluster_name":"c"}"#, ErrorKind::Decode),
    ] {
        let error = failure(&Server::answering(status, json, body).await.management()).await;
        assert_eq!(error.kind(), kind, "{status} {body}: {error}");
    }
}

#[tokio::test]
async fn unreachable_management_api_is_transient() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    drop(listener);
    let management = Management::at(format!("http://ada:s3cret@127.0.0.1:{port}")).build().unwrap();
    let error = failure(&management).await;
    assert_eq!(error.kind(), ErrorKind::Connect, "{error}");
    assert!(error.is_transient() && error.to_string().contains("rabbitmq_management"), "{error}");
}

#[tokio::test]
async fn stalled_response_times_out() {
    let headers =
        "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 99\r\n\r\n{";
    for said in ["", headers] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = AbortOnDropHandle::new(tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            // The request, which is short enough for one piece.
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            stream.write_all(said.as_bytes()).await.unwrap();
            std::future::pending::<()>().await;
        }));
        let management = Management::at(format!("http://ada:s3cret@127.0.0.1:{port}"))
            .timeout(Duration::from_millis(200))
            .build()
            .unwrap();
        let error = failure(&management).await;
        assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
        drop(server);
    }
}

#[tokio::test]
async fn truncated_response_is_lost_error() {
    let cut = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 99\r\n\r\n{";
    let server = Server::start(|_| cut.as_bytes().to_vec()).await;
    assert_eq!(failure(&server.management()).await.kind(), ErrorKind::Lost);
}

#[tokio::test]
async fn oversized_response_is_too_large() {
    let server = Server::answering("200 OK", "application/json", &"[".repeat(33 << 20)).await;
    assert_eq!(failure(&server.management()).await.kind(), ErrorKind::TooLarge);
}

#[tokio::test]
async fn redirect_is_not_followed() {
    let other = Server::start(|_| panic!("the login came here")).await;
    let place = format!("http://127.0.0.1:{}/api/overview", other.port);
    let answer = format!("HTTP/1.1 302 Found\r\nlocation: {place}\r\ncontent-length: 0\r\n\r\n");
    let server = Server::start(move |_| answer.clone().into_bytes()).await;
    assert_eq!(failure(&server.management()).await.kind(), ErrorKind::Config);
}

fn queue(name: &str) -> String {
    format!(
        r#"{{"name":"{name}","type":"classic","durable":true,"auto_delete":false,"exclusive":false}}"#
    )
}

#[tokio::test]
async fn queue_pagination_tolerates_deleted_queues() {
    let server = Server::start(|request| {
        let items = |names: &[&str]| {
            let items: Vec<String> = names.iter().map(|name| queue(name)).collect();
            let body = format!(r#"{{"page_count":3,"items":[{}]}}"#, items.join(","));
            response("200 OK", "application/json", &body)
        };
        assert!(request.starts_with("GET /api/queues/%2F?"), "{request}");
        if request.contains("page=1&page_size=2&") {
            items(&["a", "b"])
        } else if request.contains("page=2&") {
            // One that was made meanwhile has moved it here.
            items(&["b", "c"])
        } else {
            let body = r#"{"error":"page_out_of_range","reason":"Page out of range"}"#;
            response("400 Bad Request", "application/json", body)
        }
    })
    .await;
    let queues = server.management().queues_in_pages_of(2, &[]).await.unwrap();
    let names: Vec<&str> = queues.iter().map(|queue| &*queue.name).collect();
    assert_eq!(names, ["a", "b", "c"]);
}

#[tokio::test]
async fn dot_segment_queue_names_are_unsupported() {
    let server = Server::start(|request| panic!("asked for {request}")).await;
    for name in [".", ".."] {
        let error = server.management().queue(name).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
    }
}

#[test]
fn tls_settings_contradicting_scheme_are_rejected() {
    for builder in [
        Management::at("http://rabbit").tls(Tls::required()),
        Management::at("https://rabbit").tls(Tls::disabled()),
        Management::at("https://rabbit").tls(Tls::required().server_name("other")),
        Management::beside("amqps://rabbit?verify=verify_none").tls(Tls::required()),
        Management::at("ftp://rabbit"),
    ] {
        let shown = format!("{builder:?}");
        assert_eq!(builder.build().unwrap_err().kind(), ErrorKind::Config, "{shown}");
    }
    Management::at("http://rabbit").tls(Tls::disabled()).build().unwrap();
    Management::at("https://rabbit").tls(Tls::insecure_without_verification()).build().unwrap();
}

#[test]
fn consumer_timeout_field_overrides_argument() {
    let consumer = |more: &str| -> Consumer {
        serde_json::from_str(&format!(
            r#"{{"queue":{{"name":"q","vhost":"/"}},"consumer_tag":"c","prefetch_count":20,
                 "ack_required":true{more}}}"#
        ))
        .unwrap()
    };
    assert_eq!(consumer("").ack_timeout(), None);
    let asked = r#","arguments":{"x-consumer-timeout":60000}"#;
    assert_eq!(consumer(asked).ack_timeout(), Some(Duration::from_secs(60)));
    let told = format!(r#"{asked},"consumer_timeout":1000"#);
    assert_eq!(consumer(&told).ack_timeout(), Some(Duration::from_secs(1)));
    assert_eq!(consumer("").queue(), "q");
}

#[test]
fn user_tags_parse_from_list_or_string() {
    for tags in [r#"["management","monitoring"]"#, r#""management,monitoring""#] {
        let user: User =
            serde_json::from_str(&format!(r#"{{"name":"ada","tags":{tags}}}"#)).unwrap();
        assert_eq!(user.tags, ["management", "monitoring"]);
    }
    let nobody: User = serde_json::from_str(r#"{"name":"ada","tags":""}"#).unwrap();
    assert!(nobody.tags.is_empty());
}

#[tokio::test]
async fn non_numeric_placeholder_reads_as_none() {
    let consumers = r#"[{"queue": {"name": "q"}, "consumer_tag": "t", "prefetch_count": 1,
        "ack_required": true, "consumer_timeout": "undefined"}]"#;
    let server = Server::answering("200 OK", "application/json", consumers).await;
    assert_eq!(server.management().consumers().await.unwrap()[0].ack_timeout(), None);

    let queue = r#"{"name": "q", "type": "classic", "durable": true, "auto_delete": false,
        "exclusive": false, "messages_ready": "", "messages_unacknowledged": null, "consumers": 2}"#;
    let it: QueueDetails = serde_json::from_str(queue).unwrap();
    assert_eq!(
        [it.messages_ready, it.messages_unacknowledged, it.consumers],
        [None, None, Some(2)]
    );
}

#[tokio::test]
async fn idle_connection_closed_by_the_server_fails_no_request() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://ada:s3cret@{}", listener.local_addr().unwrap());
    let _server = AbortOnDropHandle::new(tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let answer = |_: &str| b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n[]".to_vec();
            serve(&mut stream, Arc::new(answer)).await;
            // The idle timeout ends just as the next request arrives.
            let _ = stream.read_u8().await;
        }
    }));
    let management = Management::at(url).build().unwrap();
    for _ in 0..3 {
        assert_eq!(management.nodes().await.unwrap(), []);
    }
}
