//! `tests/compat/card.rs` in the API of the previous release.

use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(crate) struct CardCharged {
    pub(crate) order: i32,
    pub(crate) release: String,
}

impl acemq::Event for CardCharged {
    const EXCHANGE: &str = "billing";
    const TYPE: &str = "card.charged";
    const CUSTOM_CODEC: bool = true;
}
