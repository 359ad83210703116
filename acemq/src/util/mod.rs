//! Small helpers that know nothing about messaging.
//!
//! They are in the lowest layer, so every module may use them. A helper with one user belongs to that
//! user instead.

pub(crate) mod clock;
mod counted;
mod digest;
mod erased;
mod small_string;
pub(crate) mod sync;
#[doc(hidden)]
pub mod text_file;

use std::pin::Pin;

pub(crate) use self::{
    counted::counted, digest::sha256_hex, erased::erased_trait, small_string::SmallString,
};

pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
