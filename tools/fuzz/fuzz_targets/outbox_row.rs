#![no_main]

use std::time::UNIX_EPOCH;

use acemq::{OutboxRecord, outbox::store::StoredRecord};
use libfuzzer_sys::fuzz_target;

// Included by path, because these modules are private. They do not need sqlx.
#[path = "../../../acemq-sql/src/sql/body.rs"]
mod body;
#[expect(dead_code, reason = "only times as text are parsed")]
#[path = "../../../acemq-sql/src/sql/time.rs"]
mod timestamp;

fn with_headers(headers: String) -> Option<OutboxRecord> {
    let stored = StoredRecord {
        id: "m-1".into(),
        exchange_name: String::new(),
        routing_key: "queue".into(),
        body: Vec::new(),
        content_type: "text/plain".into(),
        headers,
        created_at: UNIX_EPOCH,
    };
    OutboxRecord::from_stored(stored).ok()
}

fuzz_target!(|column: &[u8]| {
    let _ = body::read(column.to_vec(), "base64");
    let (written, encoding) = body::write(column);
    assert_eq!(body::read(written.into_bytes(), encoding).as_deref(), Ok(column));

    let Ok(text) = str::from_utf8(column) else { return };
    // Any time can be read, but only current times are written.
    if let Some(written) =
        timestamp::parse(text).filter(|at| *at >= UNIX_EPOCH).map(timestamp::text)
    {
        assert_eq!(timestamp::parse(&written).map(timestamp::text), Some(written));
    }
    if let Some(record) = with_headers(text.to_owned()) {
        assert_eq!(with_headers(record.headers_json()), Some(record));
    }
});
