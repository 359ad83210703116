//! Messages to and from pika, kombu and amqplib.

mod bodies;
mod peer;
mod properties;
mod rpc;
