//! Tests that are slow, or need a private server or another program. `./test --ci` runs them.

#[cfg(all(feature = "_mysql", feature = "_postgres"))]
mod deployments;
#[cfg(feature = "_mysql")]
mod packet;
