//! TLS against private brokers.

use std::assert_matches;

use acemq::{Connect, Error, ErrorKind, Queue, security::Tls};
use testkit::{Authority, BrokerOptions, BrokerVersion, OwnBroker, TlsFiles};

async fn broker(version: BrokerVersion, files: TlsFiles, config: &str) -> OwnBroker {
    OwnBroker::start_with(BrokerOptions {
        version,
        tls_files: Some(files),
        config: config.to_owned(),
        plugins: vec!["rabbitmq_auth_mechanism_ssl"],
        ..BrokerOptions::default()
    })
    .await
}

/// Connects, and sends a message.
async fn works(connect: Connect) {
    let mq = connect.await.unwrap();
    let queue = testkit::unique("orders");
    mq.declare_queue(&Queue::new(&*queue)).await.unwrap();
    // Spans many TLS records.
    mq.send_to_queue(&queue, &"o".repeat(1_000_000)).await.unwrap();
    mq.delete_queue(&queue).await.unwrap();
    mq.close().await.unwrap();
}

async fn refused(connect: Connect, says: &str) -> Error {
    let error = connect.await.unwrap_err();
    assert!(error.to_string().contains(says), "{says}: {error}");
    assert!(!format!("{error} {error:?}").contains("guest:guest"), "{error:?}");
    error
}

async fn refused_by_tls(connect: Connect, says: &str) {
    let error = refused(connect, says).await;
    assert_eq!(error.kind(), ErrorKind::Tls, "{error}");
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn broker_certificate_needs_trusted_ca_and_name() {
    let authority = Authority::new("the authority");
    let broker = broker(BrokerVersion::V3, authority.files(), "").await;
    let url = broker.tls_url();
    let trusting = || Tls::required().authority_pem(authority.pem());

    works(acemq::connect(&url).tls(trusting())).await;
    works(acemq::connect(&url).tls(Tls::required().authority_file(broker.ca_file()))).await;
    works(acemq::connect(&url).tls(trusting().only_tls_1_3())).await;
    works(acemq::connect(url.replace("localhost", "127.0.0.1")).tls(trusting())).await;
    // CAs accumulate.
    let other = Authority::new("another authority");
    works(acemq::connect(&url).tls(trusting().authority_pem(other.pem()))).await;
    let by_address = |more: &str| format!("{url}?cacertfile={}{more}", broker.ca_file().display());
    works(acemq::connect(by_address(""))).await;
    let numeric = by_address("&verify=verify_peer&server_name_indication=localhost");
    works(acemq::connect(numeric.replace("@localhost", "@127.0.0.1"))).await;

    refused_by_tls(acemq::connect(&url), "authority_file").await;
    let another = Tls::required().authority_pem(other.pem());
    refused_by_tls(acemq::connect(&url).tls(another), "authority_file").await;
    let wrong = trusting().server_name("broker.example");
    refused_by_tls(acemq::connect(&url).tls(wrong), "is not for \"broker.example\"").await;
    refused_by_tls(
        acemq::connect(by_address("&server_name_indication=broker.example")),
        "Tls::server_name",
    )
    .await;
    let no_name = trusting().server_name("no name");
    let error = refused(acemq::connect(&url).tls(no_name), "not a valid DNS name").await;
    assert_eq!(error.kind(), ErrorKind::Config);
    let error = refused(acemq::connect(format!("{url}?cacertfile=/no/such.pem")), "/no/such").await;
    assert_eq!(error.kind(), ErrorKind::Config);

    // TLS on the plain port, and plain AMQP on the TLS port.
    let plain_port = broker.url().replace("amqp://", "amqps://");
    let error = refused(acemq::connect(plain_port).tls(trusting()), "TLS port").await;
    assert_matches!(error.kind(), ErrorKind::Tls | ErrorKind::Connect, "{error:?}");
    let tls_port = url.replace("amqps://", "amqp://");
    let error = refused(acemq::connect(tls_port), "use amqps://").await;
    assert_matches!(error.kind(), ErrorKind::Tls | ErrorKind::Connect, "{error:?}");
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn expired_certificate_needs_verify_none_and_warns() {
    let authority = Authority::new("the authority");
    let files = authority.files_of(authority.expired_server(&["localhost"]));
    let broker = broker(BrokerVersion::V4, files, "").await;
    let url = broker.tls_url();
    let trusting = Tls::required().authority_pem(authority.pem());
    refused_by_tls(acemq::connect(&url).tls(trusting), "has expired; renew it").await;

    let (log, _guard) = testkit::logs::of_this_thread();
    works(acemq::connect(&url).tls(Tls::insecure_without_verification())).await;
    works(acemq::connect(format!("{url}?verify=verify_none"))).await;
    // Two connections of each of two clients.
    let warnings = log.lines_with(&["WARN", "the broker's certificate is not verified"]);
    assert_eq!(warnings.len(), 4, "{warnings:?}");
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn only_tls_1_3_rejects_tls_1_2_broker() {
    let authority = Authority::new("the authority");
    let config = "ssl_options.versions.1 = tlsv1.2";
    let broker = broker(BrokerVersion::V3, authority.files(), config).await;
    let trusting = Tls::required().authority_pem(authority.pem());
    works(acemq::connect(broker.tls_url()).tls(trusting.clone())).await;
    let newer = trusting.only_tls_1_3();
    refused_by_tls(acemq::connect(broker.tls_url()).tls(newer), "only_tls_1_3").await;
}

async fn assert_client_certificate_required(version: BrokerVersion) {
    let authority = Authority::new("the authority");
    let config = "\
ssl_options.verify = verify_peer
ssl_options.fail_if_no_peer_cert = true
auth_mechanisms.1 = PLAIN
auth_mechanisms.2 = EXTERNAL
ssl_cert_login_from = common_name
";
    let broker = broker(version, authority.files(), config).await;
    let url = broker.tls_url();
    let trusting = || Tls::required().authority_pem(authority.pem());
    let ada = authority.client("ada");

    // Erlang may send an alert or just close the socket.
    let refused_somehow = async |tls: Tls| {
        let error = refused(acemq::connect(&url).tls(tls), "client certificate").await;
        assert_matches!(error.kind(), ErrorKind::Tls | ErrorKind::Connect, "{error:?}");
        eprintln!("{error:?}");
    };
    refused_somehow(trusting()).await;
    let stranger = Authority::new("another authority").client("ada");
    let strange = trusting().client_certificate_pem(&stranger.certificate, &stranger.key);
    refused_somehow(strange).await;
    let known = trusting().client_certificate_pem(&ada.certificate, &ada.key);
    works(acemq::connect(&url).tls(known.clone())).await;

    // The certificate replaces the credentials.
    let external = || acemq::connect(&url).tls(known.clone()).external_login();
    let error = refused(external(), "the certificate names a user").await;
    assert_eq!(error.kind(), ErrorKind::Authentication, "{error:?}");
    broker.ctl(&["add_user", "ada", "never used"]).await;
    broker.ctl(&["set_permissions", "ada", ".*", ".*", ".*"]).await;
    works(external()).await;
    let mq = external().await.unwrap();
    let address = mq.publishing().address().unwrap();
    assert!(address.starts_with("amqps://localhost:"), "{address}");
    let users = broker.ctl(&["list_connections", "user", "auth_mechanism"]).await;
    assert!(users.contains("ada") && users.contains("EXTERNAL"), "{users}");
    mq.close().await.unwrap();

    // The same, configured in the URL.
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let (certificate, key) = (file("client+1.pem", &ada.certificate), file("client.key", &ada.key));
    let files =
        format!("cacertfile={}&certfile={certificate}&keyfile={key}", broker.ca_file().display());
    works(acemq::connect(format!("{url}?{files}&auth_mechanism=external"))).await;

    // The next connection rereads the certificate files.
    std::fs::write(&key, "broken").unwrap();
    let error = refused(acemq::connect(format!("{url}?{files}")), "client.key").await;
    assert_eq!(error.kind(), ErrorKind::Config);
    let renewed = authority.client("ada");
    std::fs::write(&certificate, &renewed.certificate).unwrap();
    std::fs::write(&key, &renewed.key).unwrap();
    works(acemq::connect(format!("{url}?{files}&auth_mechanism=external"))).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn rabbitmq_3_client_certificate_login() {
    assert_client_certificate_required(BrokerVersion::V3).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn rabbitmq_4_client_certificate_login() {
    assert_client_certificate_required(BrokerVersion::V4).await;
}

#[cfg(feature = "dev-certificates")]
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn dev_certificates_are_rejected_unless_allowed() {
    let folder = tempfile::tempdir().unwrap();
    acemq::security::DevelopmentCertificates::new().write_to(folder.path()).unwrap();
    let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    let files = TlsFiles {
        authority: read("ca.crt"),
        certificate: read("server.crt"),
        key: read("server.key"),
    };
    // As in the generated rabbitmq.conf.
    let config = "ssl_options.verify = verify_peer";
    let broker = broker(BrokerVersion::V3, files, config).await;
    let url = broker.tls_url();
    let path = |name: &str| folder.path().join(name);
    let trusting = || Tls::required().authority_file(path("ca.crt"));
    let with_client =
        |tls: Tls| tls.client_certificate_files(path("client.crt"), path("client.key"));

    let says = "allow_development_certificates";
    // Development certificates of the peer, the configured CA and the client.
    refused_by_tls(acemq::connect(&url), says).await;
    refused_by_tls(acemq::connect(&url).tls(Tls::insecure_without_verification()), says).await;
    refused_by_tls(acemq::connect(format!("{url}?verify=verify_none")), says).await;
    refused_by_tls(acemq::connect(&url).tls(trusting()), says).await;
    let insecure = Tls::insecure_without_verification();
    refused_by_tls(acemq::connect(&url).tls(with_client(insecure)), says).await;

    let allowed = |tls: Tls| acemq::connect(&url).tls(tls.allow_development_certificates());
    works(allowed(trusting())).await;
    works(allowed(with_client(trusting()))).await;
    works(allowed(Tls::insecure_without_verification())).await;
    // Allowing development certificates does not make them trusted.
    refused_by_tls(allowed(Tls::required()), "authority_file").await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn broker_certificate_with_only_a_common_name_must_be_reissued() {
    let authority = Authority::new("the authority");
    let files = authority.files_of(authority.server(&[]));
    let broker = broker(BrokerVersion::V4, files, "").await;
    let trusting = Tls::required().authority_pem(authority.pem());
    let advice = "reissue it with the subject alternative name \"localhost\"";
    refused_by_tls(acemq::connect(broker.tls_url()).tls(trusting), advice).await;
}

#[tokio::test]
async fn version_1_client_certificate_must_be_reissued() {
    // Made by `openssl x509 -req` of OpenSSL 3.0, without extensions.
    let certificate = "-----BEGIN CERTIFICATE-----
        MIIBHjCBxQIUY3OAji438g3CFJG3cvG0Tsd2NzQwCgYIKoZIzj0EAwIwETEPMA0G
        A1UEAwwGY2xpZW50MCAXDTI2MTIyODA2NTUyNVoYDzIxMjYxMjA0MDY1NTI1WjAR
        MQ8wDQYDVQQDDAZjbGllbnQwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAASChQyI
        Oz0u0RRB3ANv3cJTevJBbx4SwsXsCViyxJqye1b8SqnVrLmLbqZYgnaU3DAi4j9q
        7opOzFCzI6cajJeBMAoGCCqGSM49BAMCA0gAMEUCIQDW/0HfOxSIuI3nIryl80v1
        HuA6WGWTuJdcpILB5jjDhAIgCqYljrkQPcWwvbt6grO5h6O0k0z7MCtd9g+EM4u2
        7rk=
        -----END CERTIFICATE-----";
    let authority = Authority::new("the authority");
    let tls = Tls::required().authority_pem(authority.pem());
    let tls = tls.client_certificate_pem(certificate, authority.client("client").key);
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("amqps://{}", server.local_addr().unwrap());
    refused(acemq::connect(url).tls(tls), "reissue it as version 3").await;
}
