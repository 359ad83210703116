//! Errors show each cause once, however they are printed. See `bad_input` for connection errors.

use acemq::{
    BoxError, ErrorKind, HandlerError, Message, OutboxRecord, Queue,
    claim_check::{ClaimCheckStore as _, FileClaimCheckStore},
    outbox::store::StoredRecord,
    publish::{PublishContext, PublishInterceptor},
    testing::MemoryBroker,
};
use testkit::said_once;

struct Refuses;

impl PublishInterceptor for Refuses {
    fn before_publish(&self, _: &mut PublishContext) -> Result<(), BoxError> {
        Err("not today".into())
    }
}

#[tokio::test]
async fn file_store_error_states_cause_once() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("no-directory");
    std::fs::write(&file, "").unwrap();
    let error = FileClaimCheckStore::new(&file).put("a payload".into()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Store);
    let cause = error.get_ref().unwrap().downcast_ref::<std::io::Error>().unwrap();
    assert_eq!(said_once(&error).matches(&cause.to_string()).count(), 1);
}

#[tokio::test]
async fn interceptor_error_states_cause_once() {
    let mq = acemq::connect(MemoryBroker::new().url()).intercept_publish(Refuses).await.unwrap();
    let error = mq.send_to_queue("orders", &7).await.unwrap_err();
    assert_eq!(said_once(&error).matches("not today").count(), 1);
    assert_eq!(error.get_ref().unwrap().to_string(), "not today");
}

#[tokio::test]
async fn batch_error_states_first_failure_once() {
    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    let publisher = mq.publisher::<u32>("", "nobody");
    let error = publisher.send_all(&[1, 2]).await.unwrap_err();
    let first = error.failed().next().unwrap().1.to_string();
    assert_eq!(said_once(&error).matches(&first).count(), 1);
    assert_eq!(said_once(&acemq::Error::from(error)).matches(&first).count(), 1);
    mq.close().await.unwrap();
}

#[tokio::test]
async fn request_error_states_cause_once() {
    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    mq.declare_queue(&Queue::new("prices").dead_letters()).await.unwrap();
    let handler = async |message: Message<u32>| match message.payload() {
        0 => Err(HandlerError::from(acemq::fatal("no such article"))),
        _ => Ok("not a number".to_owned()),
    };
    let _responder = mq.consumer::<u32>("prices").respond(handler).await.unwrap();
    let requester = mq.requester().await.unwrap();
    let prices = requester.to::<u32, u32>("", "prices");
    let failed = prices.request(&0).await.unwrap_err();
    assert_eq!(failed.kind(), ErrorKind::Responder);
    assert_eq!(said_once(&failed).matches("no such article").count(), 1);
    let unread = prices.request(&1).await.unwrap_err();
    assert_eq!(unread.kind(), ErrorKind::Decode);
    said_once(&unread);
    mq.close().await.unwrap();
}

#[test]
fn invalid_record_headers_error_states_cause_once() {
    let stored = StoredRecord {
        id: "id-1".to_owned(),
        exchange_name: String::new(),
        routing_key: "orders".to_owned(),
        body: Vec::new(),
        content_type: "application/json".to_owned(),
        headers: "{\"n\":".to_owned(),
        created_at: std::time::SystemTime::UNIX_EPOCH,
    };
    let error = OutboxRecord::from_stored(stored).unwrap_err();
    assert_eq!(said_once(&error).matches("EOF").count(), 1, "{error}");
}

#[tokio::test]
async fn text_without_content_type_names_codec() {
    use acemq::codec::{AnyFormat, Decode};

    let reason = async |body: &'static str| {
        Decode::<String>::decode(&AnyFormat, body.into(), None).await.unwrap_err().to_string()
    };
    for text in ["hello", "42", "[info] started"] {
        let reason = reason(text).await;
        assert!(reason.contains("`RawBytes::any()`"), "{reason}");
    }
    assert!(!reason(r#"{"order": 1}"#).await.contains("RawBytes"));
}
