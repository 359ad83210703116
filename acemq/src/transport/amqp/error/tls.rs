//! Maps TLS failures to errors that suggest a fix.

use std::io;

use rustls::{AlertDescription, CertificateError, Error as Rustls, InvalidMessage};

use crate::{
    error::{Error, ErrorDetail, ErrorKind},
    security::{DevelopmentCertificate, VERSION_1, is_version_1},
};

fn cause(error: &io::Error) -> Option<&Rustls> {
    error.get_ref()?.downcast_ref()
}

/// Whether rustls caused this error.
pub(in super::super) fn is_of_tls(error: &io::Error) -> bool {
    cause(error).is_some()
}

/// `name` is the server name that the certificate must match.
pub(in super::super) fn of_tls(peer: &str, name: &str, error: &io::Error) -> Error {
    let action = format!("negotiate TLS with {peer}");
    let (kind, why) = match (cause(error), error.kind()) {
        (Some(cause), _) => (ErrorKind::Tls, advice(cause, name)),
        (
            None,
            io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::BrokenPipe
            | io::ErrorKind::UnexpectedEof,
        ) => {
            let why = "the peer closed the connection; is this its TLS port, usually 5671?";
            (ErrorKind::Connect, why.to_owned())
        }
        (None, _) => (ErrorKind::Connect, error.to_string()),
    };
    let quoted = why.contains(&error.to_string());
    let source = io::Error::new(error.kind(), error.to_string());
    let mut failed = Error::new(kind, format!("cannot {action}: {why}"));
    if cause(error).is_some_and(needs_reissue) {
        failed = failed.with_detail(ErrorDetail::UnusableCertificate);
    }
    if quoted { failed.with_quoted_source(source) } else { failed.with_source(source) }
}

fn needs_reissue(error: &Rustls) -> bool {
    let Rustls::InvalidCertificate(problem) = error else { return false };
    match problem {
        CertificateError::NotValidForNameContext { presented, .. } => presented.is_empty(),
        problem => is_version_1(problem),
    }
}

fn advice(error: &Rustls, name: &str) -> String {
    match error {
        Rustls::InvalidCertificate(problem) => of_certificate(problem, name),
        Rustls::AlertReceived(alert) => of_alert(*alert),
        Rustls::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the peer does not speak TLS; is this its TLS port, usually 5671?".to_owned()
        }
        Rustls::PeerIncompatible(why) => format!(
            "no TLS version or cipher suite in common ({why:?}); enable TLS 1.2 or 1.3 on the broker, and check Tls::only_tls_1_3"
        ),
        error => format!("{error}; is this the broker's TLS port?"),
    }
}

fn of_certificate(problem: &CertificateError, name: &str) -> String {
    match problem {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "the broker's certificate has expired; renew it, or check this machine's clock".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "the broker's certificate is not valid yet; check the clocks of both machines".to_owned()
        }
        CertificateError::NotValidForName => wrong_name(name, &[]),
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => format!(
            "the broker's certificate names no host, and its common name does not count; reissue it with the subject alternative name {name:?}"
        ),
        CertificateError::NotValidForNameContext { presented, .. } => wrong_name(name, presented),
        CertificateError::UnknownIssuer => {
            "the broker's certificate was issued by a CA that is not trusted; set Tls::authority_file, or cacertfile in the URL".to_owned()
        }
        CertificateError::Revoked => {
            "the broker's certificate has been revoked; replace it".to_owned()
        }
        CertificateError::Other(other) if other.0.is::<DevelopmentCertificate>() => {
            other.0.to_string()
        }
        problem if is_version_1(problem) => format!("the broker's certificate {VERSION_1}"),
        CertificateError::BadSignature => {
            "the broker's certificate signature does not match the trusted CA's key; check that the CA file is current".to_owned()
        }
        problem => format!("the broker's certificate is invalid: {problem}"),
    }
}

fn wrong_name(name: &str, presented: &[String]) -> String {
    let holds = match presented {
        [] => String::new(),
        names => format!(", but for {}", names.join(", ")),
    };
    format!(
        "the broker's certificate is not for {name:?}{holds}; connect to a name in the certificate, or set Tls::server_name"
    )
}

fn of_alert(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::CertificateRequired => {
            "the broker requires a client certificate; set Tls::client_certificate_files, or certfile and keyfile in the URL".to_owned()
        }
        AlertDescription::ProtocolVersion => {
            "the broker supports none of the offered TLS versions; enable 1.2 or 1.3 on the broker, and check Tls::only_tls_1_3".to_owned()
        }
        AlertDescription::HandshakeFailure => {
            "the broker has no cipher suite in common with the client, or requires a client certificate; set Tls::client_certificate_files".to_owned()
        }
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRevoked
        | AlertDescription::CertificateExpired
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnknownCA
        | AlertDescription::AccessDenied => format!(
            "the broker rejected the client certificate ({alert:?}); it must be currently valid and issued by a CA in the broker's cacertfile"
        ),
        alert => format!("the broker sent the alert {alert:?}; see its log"),
    }
}
