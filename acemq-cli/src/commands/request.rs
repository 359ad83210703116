//! `acemq request`: sending a request and printing its reply.
//!
//! The command exits with 1 if the responder returns an error.

use std::{path::PathBuf, time::Duration};

use acemq::{ErrorKind, codec::RawBytes};
use bytes::Bytes;
use clap::Args;

use super::consume::{AnyBody, Show};
use crate::{
    connect::BrokerArguments,
    context::Context,
    failure::{Failure, Result},
    input,
    outgoing::{EnvelopeArguments, Target, TargetArguments},
};

/// Send a request and print the reply (RPC)
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Request {
    /// Request body [default: read from --file or standard input]
    #[arg(conflicts_with = "file")]
    body: Option<String>,
    /// Read the body from this file, or - for standard input
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Exit with 6 if no reply arrives within this time
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = crate::duration::parse)]
    timeout: Duration,
    /// Print only the reply's body
    #[arg(long, conflicts_with = "json")]
    body_only: bool,
    /// Use RabbitMQ's direct reply-to instead of a reply queue
    #[arg(long)]
    direct_reply_to: bool,
    #[command(flatten)]
    target: TargetArguments,
    #[command(flatten)]
    envelope: EnvelopeArguments,
    #[command(flatten)]
    broker: BrokerArguments,
}

const EXAMPLES: &str = "\
Examples:
  acemq request --queue prices '{\"sku\": \"A-1\"}' --timeout 5s
  acemq request --queue prices --file question.json --body-only
  acemq request --exchange questions --routing-key price --json < question.json";

impl Request {
    pub(crate) async fn run(self, context: &Context) -> Result {
        let Target { exchange, routing_key } = self.target.required()?;
        let (body, content_type) =
            input::body(self.body, self.file, self.envelope.content_type.clone()).await?;
        let mq = self.broker.connect(context).await?;
        let mut requester = mq.requester().timeout(self.timeout);
        if self.direct_reply_to {
            requester = requester.direct_reply_to();
        }
        let requester = requester.await?;
        let mut requests = requester
            .to::<Bytes, Bytes>(exchange, routing_key)
            .codec(RawBytes::of_type(content_type))
            .reply_codec(AnyBody);
        if let Some(message_type) = &self.envelope.r#type {
            requests = requests.message_type(message_type);
        }
        let answered = self.envelope.apply_to_request(requests.request(&body))?.message().await;
        let closed = mq.close().await;
        let reply = answered.map_err(|error| {
            let kind = error.kind();
            let failure = Failure::from(error);
            match kind {
                ErrorKind::Timeout => {
                    failure.help("check that a responder is running, or increase --timeout")
                }
                ErrorKind::Unroutable => failure.help("check the name, or start the responder"),
                _ => failure,
            }
        })?;
        Show::new(self.body_only).print((&reply).into(), &context.output)?;
        Ok(closed?)
    }
}
