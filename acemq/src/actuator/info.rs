//! The `/acemq-info` response.

use serde::Serialize;

use crate::{connection::Client, transport::Streams};

#[derive(Debug, Serialize)]
pub(super) struct Application {
    pub(super) name: String,
    pub(super) version: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Info<'a> {
    library: &'static str,
    library_version: &'static str,
    #[serde(flatten)]
    application: Option<&'a Application>,
    transport: &'static str,
    capabilities: Vec<&'static str>,
}

impl<'a> Info<'a> {
    pub(super) fn of(client: &Client, application: Option<&'a Application>) -> Self {
        let transport = client.transport_name();
        let is_rabbitmq = transport == "amqp";
        let streams = client.streams();
        let capabilities = [
            ("publisher-confirms", true),
            ("dead-lettering", true),
            ("persistence", is_rabbitmq),
            ("quorum-queues", is_rabbitmq),
            ("streams", streams >= Some(Streams::Known)),
            ("stream-filters", streams >= Some(Streams::Filtered)),
        ];
        Self {
            library: "acemq-rust",
            library_version: env!("CARGO_PKG_VERSION"),
            application,
            transport,
            capabilities: capabilities
                .iter()
                .filter_map(|(capability, has)| has.then_some(*capability))
                .collect(),
        }
    }
}
