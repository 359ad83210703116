//! An encrypted event. `previous/card.rs` declares it for the previous release.

use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(remote = "Self")]
pub(crate) struct CardCharged {
    pub(crate) order: i32,
    pub(crate) release: String,
}

impl acemq::Event for CardCharged {
    const EXCHANGE: &str = "billing";
    const TYPE: &str = "card.charged";
    acemq::confidential!(CardCharged);
}
