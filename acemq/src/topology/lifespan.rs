//! Finding out whether another client's exchange survives a broker restart.

use super::{
    Exchange,
    refusals::{differing_argument, survives_refusal},
};
use crate::{
    connection::Client,
    error::Result,
    transport::{Lifespan, Link},
};

const ALTERNATE: &str = "alternate-exchange";

/// AMQP cannot read an exchange's settings, but a refused declaration names the first difference.
/// RabbitMQ compares the type, `durable`, `auto_delete`, `internal` and the arguments, in that order.
///
/// The broker does not tell without the configure permission, or for a plugin's type.
pub(super) async fn lifespan_of(
    client: &Client,
    link: &dyn Link,
    exchange: &str,
) -> Result<Lifespan> {
    if link.limits().keeps_exchanges {
        return Ok(Lifespan::Lasting);
    }
    if client.recorded_topology().is_provisioned() || !survives_refusal(link, exchange) {
        return Ok(Lifespan::MayVanish);
    }
    for of_type in [Exchange::topic, Exchange::direct, Exchange::fanout, Exchange::headers] {
        // With this invalid argument, the probe cannot create an exchange that was just deleted.
        let probe = of_type(exchange.to_owned()).internal().argument(ALTERNATE, false);
        let Err(error) = link.declare_exchange(&probe.0).await else { break };
        match differing_argument(&error).as_deref() {
            Some("type") => {}
            Some("internal" | ALTERNATE) => return Ok(Lifespan::Lasting),
            None if error.is_transient() => return Err(error),
            _ => break,
        }
    }
    Ok(Lifespan::MayVanish)
}
