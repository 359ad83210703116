//! Codecs in combination, and across deploys.

mod avro;
mod events;
mod keys;
