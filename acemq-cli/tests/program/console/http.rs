//! HTTP with full control of the headers, for the console and for ChromeDriver.

use std::net::{Ipv4Addr, SocketAddr};

use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpSocket,
    time::timeout,
};

use super::PATIENCE;

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    head: String,
    pub(super) body: String,
}

impl Answer {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(':'));
        headers.find(|(it, _)| it.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }

    /// The values of an attribute that contain `part`, in the order of the page.
    pub(super) fn attributes(&self, name: &str, part: &str) -> Vec<String> {
        let start = format!(" {name}=\"");
        let values = self.body.split(&start).skip(1).filter_map(|rest| rest.split('"').next());
        values.filter(|it| it.contains(part)).map(|it| it.replace("&amp;", "&")).collect()
    }

    /// The target of the first form whose URL contains `part`.
    #[track_caller]
    pub(super) fn form(&self, part: &str) -> String {
        self.attributes("action", part).into_iter().next().expect(&self.body)
    }
}

/// Sends a request such as `GET /`. `Host` defaults to the address.
pub(super) async fn send(
    address: SocketAddr,
    request: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Answer {
    send_from(Ipv4Addr::LOCALHOST, address, request, headers, body).await
}

/// The same from another loopback address.
pub(super) async fn send_from(
    source: Ipv4Addr,
    address: SocketAddr,
    request: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Answer {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind((source, 0).into()).expect("a local address");
    let mut text = format!("{request} HTTP/1.1\r\ncontent-length: {}\r\n", body.len());
    if headers.iter().all(|(name, _)| *name != "host") {
        text += &format!("host: {address}\r\n");
    }
    text.extend(headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
    let exchange = async {
        let mut stream = BufReader::new(socket.connect(address).await.expect("a connection"));
        stream.write_all(format!("{text}\r\n{body}").as_bytes()).await.expect("the request sent");
        let mut head = String::new();
        while stream.read_line(&mut head).await.expect("a header") > 2 {}
        let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status");
        let mut answer = Answer { status, head, body: String::new() };
        let length = answer.header("content-length").and_then(|it| it.parse().ok());
        let mut body = stream.take(length.expect("a length"));
        body.read_to_string(&mut answer.body).await.expect("a body");
        answer
    };
    timeout(PATIENCE, exchange).await.expect(request)
}
