//! Detects development certificates.

use std::fmt;

use rustls::pki_types::CertificateDer;
use x509_parser::{certificate::X509Certificate, prelude::FromDer as _, x509::X509Name};

use crate::security::MARKER;

/// The error for a development certificate where those are not allowed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DevelopmentCertificate;

impl fmt::Display for DevelopmentCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "the certificate is marked for development only; use one from a trusted CA, or call \
             Tls::allow_development_certificates outside production",
        )
    }
}

impl std::error::Error for DevelopmentCertificate {}

/// Whether the subject or issuer has the marker. `None` if the certificate cannot be parsed.
pub(super) fn is_marked(certificate: &CertificateDer<'_>) -> Option<bool> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(has_marker(certificate.subject()) || has_marker(certificate.issuer()))
}

fn has_marker(name: &X509Name<'_>) -> bool {
    // Comparing bytes works for every ASCII-compatible ASN.1 string type.
    name.iter_organization().any(|organization| {
        organization.as_slice().windows(MARKER.len()).any(|part| part == MARKER.as_bytes())
    })
}
