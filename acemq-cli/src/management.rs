//! Finding and connecting to the management API.

use std::{sync::Once, time::Duration};

use acemq::{Client, management::Management};
use clap::Args;
use tokio::time::timeout;

use crate::{
    connect::BrokerArguments,
    context::Context,
    exit::Exit,
    failure::{Failure, Result},
    secret::Secret,
};

const URL: &str = "ACEMQ_MANAGEMENT_URL";
/// The timeout for a guessed URL, since a firewall may drop the packets.
const GUESS_TIMEOUT: Duration = Duration::from_secs(3);

/// The advice if there is no management API.
pub(crate) const HOW_TO_NAME: &str =
    "set ACEMQ_MANAGEMENT_URL=http://user:password@host:15672/vhost";

// Not a doc comment: clap would take it for the help of every command that has these.
#[derive(Args, Debug)]
#[command(next_help_heading = "Broker")]
pub(crate) struct ManagementArguments {
    /// Management API URL: http://user:password@host:15672/vhost [env: ACEMQ_MANAGEMENT_URL].
    /// Detected automatically if the broker uses port 5672 or 5671
    #[arg(long, value_name = "URL")]
    management: Option<Secret>,
    /// Do not use the management API
    #[arg(long, conflicts_with = "management")]
    no_management: bool,
}

/// The URL from the flag, or else from the environment.
pub(crate) fn named(flag: Option<&Secret>, context: &Context) -> Option<Secret> {
    // The console connects again for each action and each failed check.
    static WARNING: Once = Once::new();
    if flag.is_some_and(Secret::holds_password) {
        WARNING.call_once(|| {
            context.output.warn(format!(
                "others on this machine can read the password in --management; keep it in {URL}"
            ));
        });
    }
    flag.cloned().or_else(|| Secret::environment(URL))
}

impl ManagementArguments {
    /// Whether the user has configured the URL, and so relies on it.
    pub(crate) fn is_named(&self) -> bool {
        !self.no_management && (self.management.is_some() || Secret::environment(URL).is_some())
    }

    /// Connects to the management API of the client's broker, and checks the credentials.
    pub(crate) async fn reach(
        &self,
        broker: &BrokerArguments,
        mq: &Client,
        context: &Context,
    ) -> Result<Management> {
        if self.no_management {
            return Err(Failure::usage("--no-management is set"));
        }
        let address = mq.consuming().address().unwrap_or_default();
        let (port, vhost) = port_and_vhost(&address).unwrap_or_default();
        let Some(url) = named(self.management.as_ref(), context) else {
            // On another port, the host may run several brokers, and the API may belong to another.
            return match port {
                "5671" | "5672" => guess(broker, context).await,
                _ => Err(Failure::usage("no management URL given")),
            };
        };
        let mut builder = Management::at(url.expose());
        if let Some(tls) = broker.tls(context)?.filter(|_| url.expose().starts_with("https:")) {
            builder = builder.tls(tls);
        }
        let management = builder.build()?;
        if management.virtual_host() != vhost {
            let text = format!("{management} and {address} have different virtual hosts");
            return Err(Failure::usage(text));
        }
        management.user().await?;
        Ok(management)
    }
}

/// Tries the default port on the broker's host, with the broker's credentials.
async fn guess(broker: &BrokerArguments, context: &Context) -> Result<Management> {
    let mut builder = Management::beside(broker.address(context)?.expose());
    if let Some(credentials) = broker.credentials(context)? {
        builder = builder.credentials(&credentials);
    }
    if let Some(tls) = broker.tls(context)? {
        builder = builder.tls(tls);
    }
    let management = builder.build()?;
    match timeout(GUESS_TIMEOUT, management.user()).await {
        Ok(Ok(_)) => Ok(management),
        Ok(Err(error)) if !error.is_transient() => Err(error.into()),
        _ => Err(Failure::new(Exit::Unreachable, format!("no response from {management}"))),
    }
}

/// The virtual host that a client is connected to.
pub(crate) fn vhost_of(mq: &Client) -> String {
    let address = mq.consuming().address().unwrap_or_default();
    port_and_vhost(&address).map_or("/", |(_, vhost)| vhost).to_owned()
}

/// Parses a URL as the library displays it: `amqp://user@host:port/vhost`.
fn port_and_vhost(address: &str) -> Option<(&str, &str)> {
    address.match_indices(':').find_map(|(at, _)| {
        let (port, vhost) = address[at + 1..].split_once('/')?;
        port.parse::<u16>().ok()?;
        Some((port, if vhost.is_empty() { "/" } else { vhost }))
    })
}

#[cfg(test)]
mod tests {
    use super::port_and_vhost;

    #[test]
    fn port_and_vhost_parse_from_displayed_url() {
        assert_eq!(port_and_vhost("amqp://ada@rabbit:5672/"), Some(("5672", "/")));
        assert_eq!(port_and_vhost("amqps://a/da@[::1]:1234//a:1/b"), Some(("1234", "/a:1/b")));
    }
}
