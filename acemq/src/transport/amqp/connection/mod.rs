//! One AMQP connection: its socket, handshake, driver and channel table.
//!
//! After the handshake, one task, the driver, owns the socket. Channels queue their frames for it, and it
//! passes each frame that it reads to that frame's channel.

pub(super) mod channel_limit;
pub(super) mod driver;
pub(super) mod handle;
pub(super) mod handshake;
pub(super) mod ids;
pub(super) mod registry;
pub(super) mod socket;
pub(super) mod tasks;
pub(super) mod token;
