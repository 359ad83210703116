//! Tests that are slow, or need a private server or another program. `./test --ci` runs them.

mod interop;
#[cfg(feature = "_management")]
mod management;
#[cfg(all(feature = "actuator", feature = "yaml"))]
mod monitoring;
#[cfg(all(
    feature = "avro",
    feature = "encryption",
    feature = "protobuf",
    feature = "toml",
    feature = "xml",
    feature = "yaml"
))]
mod python;
