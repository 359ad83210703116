#![no_main]

use std::sync::LazyLock;

use acemq::Client;
use acemq_fuzz::RUNTIME;
use libfuzzer_sys::fuzz_target;

static CLIENT: LazyLock<Client> = LazyLock::new(|| {
    RUNTIME.block_on(async { acemq::connect("memory://fuzz").await }).expect("a broker in memory")
});

fuzz_target!(|input: &[u8]| acemq::fuzzing::routing_slip(&CLIENT, input));
