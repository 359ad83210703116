//! From 4.4.1, a channel may have 4,000 pending replies.

use std::{
    io,
    sync::atomic::{AtomicUsize, Ordering},
};

use acemq::{Queue, Topology};
use testkit::{BrokerVersion, VirtualHost};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

const MAX_PENDING: usize = 4_000;
/// Class and method.
const BIND: [u8; 4] = [0, 50, 0, 20];
const BIND_OK: [u8; 4] = [0, 50, 0, 21];

/// Forwards frames, and fails once too many bindings await their reply.
async fn forward(
    from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    pending: &AtomicUsize,
) -> io::Result<()> {
    let mut from = BufReader::new(from);
    while pending.load(Ordering::Relaxed) <= MAX_PENDING {
        let mut frame = vec![0; 7];
        from.read_exact(&mut frame).await?;
        let length = u32::from_be_bytes([frame[3], frame[4], frame[5], frame[6]]);
        frame.resize(length as usize + 8, 0);
        from.read_exact(&mut frame[7..]).await?;
        if frame[7..].starts_with(&BIND) {
            pending.fetch_add(1, Ordering::Relaxed);
        } else if frame[7..].starts_with(&BIND_OK) {
            pending.fetch_sub(1, Ordering::Relaxed);
        }
        to.write_all(&frame).await?;
    }
    Err(io::Error::other("too many pending replies"))
}

async fn limit_pending_replies(mut client: TcpStream, broker: String) -> io::Result<()> {
    let mut broker = TcpStream::connect(broker).await?;
    let mut protocol = [0; 8];
    client.read_exact(&mut protocol).await?;
    broker.write_all(&protocol).await?;
    let ((requests, to_client), (replies, to_broker)) = (client.split(), broker.split());
    let pending = AtomicUsize::new(0);
    tokio::try_join!(forward(requests, to_broker, &pending), forward(replies, to_client, &pending))
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn topology_with_4200_bindings_stays_within_the_pending_replies() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mut url = url::Url::parse(&host.url()).unwrap();
    let broker = format!("{}:{}", url.host_str().unwrap(), url.port().unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    url.set_port(Some(listener.local_addr().unwrap().port())).unwrap();
    let mut proxy = JoinSet::new();
    proxy.spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(limit_pending_replies(client, broker.clone()));
        }
    });

    let mq = acemq::connect(url.as_str()).await.unwrap();
    let bind =
        |topology: Topology, key: u32| topology.bind("orders", "amq.direct", key.to_string());
    let topology = (0..4_200).fold(Queue::new("orders").classic().into(), bind);
    mq.declare(&topology).await.unwrap();
    mq.publisher::<u32>("amq.direct", "4199").send(&1).await.unwrap();
}
