//! TLS connection shutdown.

use std::{
    io,
    sync::{Arc, Mutex},
};

use rustls::{
    ServerConfig,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use testkit::{Authority, TlsFiles};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy, split},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use super::*;
use crate::security::{Access, Tls};

fn acceptor(files: &TlsFiles) -> TlsAcceptor {
    let chain = CertificateDer::pem_slice_iter(files.certificate.as_bytes());
    let chain = chain.collect::<Result<Vec<_>, _>>().unwrap();
    let key = PrivateKeyDer::from_pem_slice(files.key.as_bytes()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    TlsAcceptor::from(Arc::new(config))
}

/// Proxies a TLS connection to a plain broker. Fails unless the client ends it with `close_notify`.
async fn pass_on(client: TlsStream<TcpStream>, broker: TcpStream) -> io::Result<()> {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_broker, mut to_broker) = broker.into_split();
    let said = Arc::new(Mutex::new(None));
    let down = copy(&mut from_broker, &mut to_client);
    let up = async {
        let mut bytes = vec![0; 64 * 1024];
        let end = loop {
            match from_client.read(&mut bytes).await {
                Ok(0) => break Ok(()),
                Ok(length) => to_broker.write_all(&bytes[..length]).await.unwrap(),
                Err(error) => break Err(error),
            }
        };
        *said.lock().unwrap() = Some(end);
        let _ = to_broker.shutdown().await;
    };
    let _ = tokio::join!(up, down);
    said.lock().unwrap().take().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn tls_link_close_sends_close_notify() {
    for (_, url) in testkit::brokers() {
        let authority = Authority::new("the authority");
        let acceptor = acceptor(&authority.files());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let to = format!("amqps://guest:guest@{}", listener.local_addr().unwrap());
        let broker = url.split_once('@').unwrap().1.split('/').next().unwrap().to_owned();
        let relay = tokio::spawn(async move {
            let (client, _) = listener.accept().await.unwrap();
            let client = acceptor.accept(client).await.unwrap();
            pass_on(client, TcpStream::connect(broker).await.unwrap()).await
        });
        let tls = Some(Tls::required().authority_pem(authority.pem()));
        let access = Access { tls, ..Access::default() };
        let transport = AmqpTransport::at([&*to], access).unwrap();
        let link = transport.dial(options()).await.unwrap();
        assert!(link.exchange_exists("amq.direct").await.unwrap());
        link.close().await;
        let end = timeout(BOUND, relay).await.expect("the socket is still open").unwrap();
        end.expect("the end of TLS was announced");
    }
}
