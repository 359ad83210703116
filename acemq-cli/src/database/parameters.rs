//! Refuses URL parameters with which other clients choose a schema or TLS, and which sqlx ignores.
//!
//! Other unknown parameters, such as a framework's pool size, are harmless.

use crate::failure::{Failure, Result};

const SCHEMA_NAMES: [&str; 5] =
    ["schema", "currentschema", "search_path", "searchpath", "schema_search_path"];
/// The TLS parameters that take effect on every server.
const TLS_NAMES: [&str; 7] =
    ["sslmode", "ssl-mode", "ssl-ca", "sslcert", "ssl-cert", "sslkey", "ssl-key"];
/// With these, libpq and JDBC encrypt the connection or authenticate the server.
const SWITCH_NAMES: [&str; 8] = [
    "channel_binding",
    "channelbinding",
    "gssencmode",
    "requiressl",
    "ssl",
    "tls",
    "usessl",
    "verifyservercertificate",
];
/// A switch with such a value demands nothing, so it can be ignored.
const UNDEMANDING_VALUES: [&str; 4] = ["0", "disable", "false", "prefer"];

/// How one kind of database spells these settings.
pub(super) struct Spelling {
    more_tls_names: &'static [&'static str],
    schema_advice: &'static str,
    tls_advice: &'static str,
}

pub(super) const POSTGRES: Spelling = Spelling {
    more_tls_names: &["sslrootcert", "ssl-root-cert"],
    schema_advice: "to choose a schema, write options=-csearch_path%3DNAME",
    tls_advice: "to require TLS and verify the server, write sslmode=verify-full, and \
                 sslrootcert=FILE for a private CA",
};

pub(super) const MYSQL: Spelling = Spelling {
    more_tls_names: &["sslca", "tls-sni-servername"],
    schema_advice: "name the database in the URL's path",
    tls_advice: "to require TLS, write ssl-mode=verify_identity, and ssl-ca=FILE for a private CA",
};

impl Spelling {
    /// The failure quotes no value, because that may be a secret.
    pub(super) fn check(&self, url: &str) -> Result {
        let query = url.split_once('?').map_or("", |(_, query)| query);
        let pairs: Vec<(String, String)> = serde_urlencoded::from_str(query).unwrap_or_default();
        for (name, value) in pairs {
            if let Some(advice) = self.advice(&name, &value) {
                let text =
                    format!("open the database: sqlx would ignore the URL parameter {name:?}");
                return Err(Failure::usage(text).help(format!("remove it; {advice}")));
            }
        }
        Ok(())
    }

    fn advice(&self, name: &str, value: &str) -> Option<&'static str> {
        let lower = name.to_ascii_lowercase();
        if SCHEMA_NAMES.contains(&lower.as_str()) {
            return Some(self.schema_advice);
        }
        if SWITCH_NAMES.contains(&lower.as_str()) {
            let is_harmless = UNDEMANDING_VALUES.contains(&value.to_ascii_lowercase().as_str());
            return (!is_harmless).then_some(self.tls_advice);
        }
        let is_about_tls = lower.contains("ssl") || lower.contains("tls");
        let takes_effect = TLS_NAMES.contains(&name)
            || self.more_tls_names.contains(&name)
            || name.starts_with("options[");
        (is_about_tls && !takes_effect).then_some(self.tls_advice)
    }
}
