//! Uses rustls beside acemq without naming a provider, which panics if both ring and aws-lc are
//! linked. Build it alone, because the workspace enables both: `on-ring CERTIFICATE KEY`.

use std::{env, sync::Arc, time::Duration};

use acemq::security::Tls;
// Linked for the TLS of its database drivers.
use acemq_sql as _;
use anyhow::{Context as _, Result, bail, ensure};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use tokio::{io::AsyncReadExt as _, net::TcpListener, time::timeout};
use tokio_rustls::TlsAcceptor;

const AMQP_HEADER: &[u8; 8] = b"AMQP\x00\x00\x09\x01";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let certificate = env::args().nth(1).context("name a certificate for 127.0.0.1")?;
    let key = PrivateKeyDer::from_pem_file(env::args().nth(2).context("name its key")?)?;
    let chain = vec![CertificateDer::from_pem_file(&certificate)?];
    #[expect(
        deprecated,
        reason = "applications still call it, and it is the call that would panic"
    )]
    let config = ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key)?;

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("amqps://{}", listener.local_addr()?);
    let client =
        async { acemq::connect(url).tls(Tls::required().authority_file(certificate)).await };
    let server = async {
        let (socket, _) = listener.accept().await?;
        let mut stream = TlsAcceptor::from(Arc::new(config)).accept(socket).await?;
        let mut header = [0; 8];
        stream.read_exact(&mut header).await?;
        anyhow::Ok(header)
    };
    let header = tokio::select! {
        biased;
        header = timeout(Duration::from_secs(20), server) => header??,
        ended = client => bail!("the client ended before it spoke AMQP: {:?}", ended.err()),
    };
    ensure!(&header == AMQP_HEADER, "the client sent {header:?}");
    println!("TLS works on ring alone");
    Ok(())
}
