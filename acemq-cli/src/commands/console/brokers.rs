//! The configured brokers, by which the audit log identifies a console during an outage too.

use acemq::security::Credentials;
use percent_encoding::percent_decode_str;
use url::Url;

use crate::{connect::BrokerArguments, context::Context, failure::Result};

/// Each URL as `StateWatch::address` shows it while it is connected, which is what the log stores.
pub(super) fn configured(broker: &BrokerArguments, context: &Context) -> Result<Vec<String>> {
    let login = broker.credentials(context)?;
    let user = login.as_ref().and_then(Credentials::user);
    Ok(addresses(broker.address(context)?.expose(), user, broker.external_login))
}

fn addresses(mut list: &str, user: Option<&str>, is_external: bool) -> Vec<String> {
    let mut found = Vec::new();
    // A password may contain commas, so only the last one before a scheme separates URLs.
    while let Some((head, _)) = list.rsplit_once("://") {
        let (earlier, last) = list.split_at(head.rfind(',').unwrap_or(0));
        let url = Url::parse(last.trim_prefix(','));
        found.extend(url.map(|url| address(&url, user, is_external)));
        list = earlier;
    }
    found.reverse();
    found
}

fn address(url: &Url, user: Option<&str>, is_external: bool) -> String {
    let decoded = |text| percent_decode_str(text).decode_utf8_lossy();
    let asks_for_external = url
        .query_pairs()
        .any(|(name, value)| name == "auth_mechanism" && value.eq_ignore_ascii_case("external"));
    let login = match (user, url.username()) {
        _ if is_external || asks_for_external => String::new(),
        (Some(user), _) => format!("{user}@"),
        (None, "") => "guest@".to_owned(),
        (None, user) => format!("{}@", decoded(user)),
    };
    let scheme = url.scheme();
    let host = decoded(url.host_str().unwrap_or_default());
    let port = url.port().unwrap_or(if scheme == "amqps" { 5671 } else { 5672 });
    let vhost = decoded(url.path().trim_prefix('/'));
    format!("{scheme}://{login}{host}:{port}/{}", if vhost == "/" { "" } else { &vhost })
}

#[cfg(test)]
mod tests {
    use super::addresses;

    #[test]
    fn configured_urls_read_as_in_the_audit_log() {
        for (urls, user, logged) in [
            ("amqp://rabbit", None, "amqp://guest@rabbit:5672/"),
            ("AMQPS://a%40b:s3cret@[::1]/%2f?heartbeat=5", None, "amqps://a@b@[::1]:5671/"),
            ("amqp://ada@rabbit:1/a%2fb", Some("bob"), "amqp://bob@rabbit:1/a/b"),
            ("amqps://rabbit//?auth_mechanism=EXTERNAL", None, "amqps://rabbit:5671/"),
            ("amqp://u:p,w@a/v , amqp://u:p,w@b/v", None, "amqp://u@a:5672/v amqp://u@b:5672/v"),
        ] {
            assert_eq!(addresses(urls, user, false).join(" "), logged);
        }
    }
}
