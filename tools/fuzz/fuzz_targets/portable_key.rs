#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| acemq::fuzzing::portable_key(input));
