//! Messages to and from pika, kombu and amqplib.

mod bodies;
mod neighbours;
mod peer;
mod properties;
mod rpc;
