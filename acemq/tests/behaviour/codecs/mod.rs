//! Codecs in combination, and across deploys.

mod avro;
mod events;
mod evolution;
mod keys;
mod slow;
mod versions;
