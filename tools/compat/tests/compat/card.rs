//! An encrypted event. `scripts/check-rollback` also builds this file against the previous release, so
//! it can use only that API.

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
