//! What RabbitMQ 4.3.7 to 4.4.2 changed, imitated by proxies and settings.

mod management;
mod slow;
mod soak;
