//! Settings without a broker.

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use testkit::Authority;

use super::*;

/// The error's kind and text.
fn refused(tls: &Tls) -> (ErrorKind, String) {
    let error = tls.check().and_then(|()| tls.client_config().map(|_| ())).unwrap_err();
    (error.kind(), error.to_string())
}

#[test]
fn contradictory_tls_settings_are_rejected() {
    for tls in [
        Tls::disabled().authority_file("ca.pem"),
        Tls::disabled().only_tls_1_3(),
        Tls::disabled().client_certificate_pem("", ""),
        Tls::disabled().server_name("broker"),
        Tls::required().server_name(""),
        Tls::insecure_without_verification().authority_pem(""),
    ] {
        assert_eq!(refused(&tls).0, ErrorKind::Config, "{tls:?}");
    }
    Tls::disabled().check().unwrap();
    Tls::insecure_without_verification().server_name("broker").check().unwrap();
}

#[test]
fn unusable_pem_or_file_is_named_in_error() {
    let authority = Authority::new("an authority");
    let one = authority.client("one");
    let other = authority.client("other");
    let with_key = |key: &str| Tls::required().client_certificate_pem(&one.certificate, key);
    for (tls, says) in [
        (Tls::required().authority_file("/no/such/ca.pem"), "/no/such/ca.pem"),
        (Tls::required().authority_pem("nothing"), "no certificate found; expected"),
        (Tls::required().client_certificate_files("/no/such.pem", "key"), "/no/such.pem"),
        (with_key("nothing"), "no private key"),
        (with_key(&other.key), "with its key"),
    ] {
        let (kind, text) = refused(&tls);
        assert_eq!(kind, ErrorKind::Config, "{text}");
        assert!(text.contains(says), "{text}");
    }
    with_key(&one.key).client_config().unwrap();
}

#[test]
fn malformed_private_key_is_not_leaked() {
    let one = Authority::new("an authority").client("one");
    for instead in [" ", "\\n", ""] {
        let key = one.key.replace('\n', instead);
        for tls in [
            Tls::required().client_certificate_pem(&one.certificate, &key),
            Tls::required().client_certificate_pem(&key, &one.key),
            Tls::required().authority_pem(&key),
        ] {
            let error = tls.client_config().unwrap_err();
            let shown = format!("{error} {error:?}");
            let lines: Vec<&str> = one.key.lines().filter(|line| !line.starts_with("--")).collect();
            assert!(lines.iter().all(|line| !shown.contains(line)), "{shown}");
            let bytes = format!("{:?}", lines[0].as_bytes());
            assert!(!shown.contains(bytes.trim_matches(['[', ']'])), "{shown}");
        }
    }
}

#[test]
fn tls_debug_hides_keys_and_pem() {
    let identity = Authority::new("an authority").client("one");
    let tls = Tls::required().client_certificate_pem(&identity.certificate, &identity.key);
    let shown = format!("{tls:?}");
    assert!(shown.contains("in memory") && !shown.contains("BEGIN"), "{shown}");
    let shown = format!("{:?}", Tls::required().authority_file("ca.pem"));
    assert!(shown.contains("ca.pem"), "{shown}");
}

#[test]
fn own_dev_certificates_require_opt_in() {
    let marked = Authority::made_for_development();
    let client = marked.client("one");
    for tls in [
        Tls::required().authority_pem(marked.pem()),
        Tls::insecure_without_verification()
            .client_certificate_pem(&client.certificate, &client.key),
    ] {
        let (kind, text) = refused(&tls);
        assert_eq!(kind, ErrorKind::Tls, "{text}");
        assert!(text.contains("allow_development_certificates"), "{text}");
        tls.allow_development_certificates().client_config().unwrap();
    }
}

const CHILD: &str = "ACEMQ_TEST_PROVIDER_CHILD";

#[test]
fn default_crypto_provider_is_not_used_or_set() {
    if std::env::var_os(CHILD).is_some() {
        // Runs in a separate process, because the default provider cannot be uninstalled.
        let authority = Authority::new("an authority");
        let tls = Tls::required().authority_pem(authority.pem());
        tls.client_config().unwrap();
        assert!(CryptoProvider::get_default().is_none());
        let useless = CryptoProvider { cipher_suites: Vec::new(), ..aws_lc_rs::default_provider() };
        useless.install_default().unwrap();
        assert!(!tls.client_config().unwrap().crypto_provider().cipher_suites.is_empty());
        Tls::required().client_config().unwrap();
        return;
    }
    // The harness names a test's thread after the test.
    let thread = std::thread::current();
    let name = thread.name().unwrap();
    let child = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", name, "--nocapture"])
        .env(CHILD, "1")
        .output()
        .unwrap();
    assert!(child.status.success(), "{}", String::from_utf8_lossy(&child.stderr));
    assert!(String::from_utf8_lossy(&child.stdout).contains(" 1 passed"));
}
