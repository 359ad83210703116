//! Claim checks: the stores and the codec.

mod files;
mod integrity;
mod messages;
mod mounts;
#[cfg(feature = "object-store")]
mod objects;
mod stores;
