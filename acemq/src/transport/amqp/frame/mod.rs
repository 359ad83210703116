//! The AMQP 0-9-1 wire format, without I/O.
//!
//! Decoding and encoding are functions over byte buffers, so they can be fuzzed, and compared with an
//! independent codec. They cover only the methods that acemq sends or receives.

pub(super) mod assembly;
pub(super) mod buffer;
pub(super) mod control;
pub(super) mod decode;
pub(super) mod encode;
pub(super) mod request;
pub(super) mod split;
#[cfg(test)]
mod tests;

pub(super) const METHOD: u8 = 1;
const HEADER: u8 = 2;
const BODY: u8 = 3;
pub(super) const HEARTBEAT: u8 = 8;
const END: u8 = 0xCE;
/// The bytes before a payload: type, channel and length.
pub(super) const PREFIX: usize = 7;
/// The prefix and the end marker.
const OVERHEAD: usize = PREFIX + 1;

/// The smallest `frame_max` that the protocol allows.
pub(super) const FRAME_MIN: u32 = 4096;
/// The largest frame accepted, except for a content header.
pub(super) const FRAME_LIMIT: u32 = 1024 * 1024;
/// The highest `max_message_size` that RabbitMQ can be given.
pub(super) const MESSAGE_LIMIT: usize = 512 * 1024 * 1024;

pub(super) const NOT_AMQP: &str = "the broker sent data that is not AMQP 0-9-1";
