//! Sagas without a database.

use std::io;

use acemq::{HandlerError, Saga};

// promise: SG-8
#[tokio::test]
async fn step_error_is_in_doubt_unless_fatal() {
    let pay = async |is_declined: bool| -> Result<(), HandlerError> {
        if is_declined {
            return Err(acemq::fatal("declined").into());
        }
        Err(io::Error::from(io::ErrorKind::ConnectionReset).into())
    };
    let steps = || Saga::named("order").step("pay", pay);
    let undoing = steps().when_in_doubt(async |_| Ok(())).build().unwrap();
    assert_eq!(undoing.run(false).await.compensated(), ["pay"]);
    assert_eq!(undoing.run(true).await.compensated(), [""; 0]);

    let without_undo = steps().build().unwrap();
    assert!(without_undo.run(false).await.needs_attention());
    assert!(!without_undo.run(true).await.needs_attention());
}
