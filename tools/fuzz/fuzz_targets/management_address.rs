#![no_main]

use acemq::management::Management;
use libfuzzer_sys::fuzz_target;

const SECRET: &str = "s3cr3t";

fuzz_target!(|input: &[u8]| {
    let text = String::from_utf8_lossy(input);
    let _ = (Management::at(&text), Management::beside(&text));
    // The secret must stay hidden, whatever precedes it in the password.
    let with = |secret| format!("{:?}", Management::at(format!("http://user:{text}{secret}@host")));
    assert!(!with(SECRET).contains(SECRET) || with("other").contains(SECRET));
});
