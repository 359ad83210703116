#![no_main]

use acemq::management::{
    Binding, Cluster, Consumer, ExchangeDetails, Node, Permissions, QueueDetails, User,
};
use libfuzzer_sys::fuzz_target;
use serde_json::from_slice;

fuzz_target!(|answer: &[u8]| {
    let _ = from_slice::<Binding>(answer);
    let _ = from_slice::<Cluster>(answer);
    let _ = from_slice::<Consumer>(answer).map(|consumer| consumer.ack_timeout());
    let _ = from_slice::<ExchangeDetails>(answer);
    let _ = from_slice::<Node>(answer);
    let _ = from_slice::<Permissions>(answer);
    let _ = from_slice::<QueueDetails>(answer);
    let _ = from_slice::<User>(answer);
});
