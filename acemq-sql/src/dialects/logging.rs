//! Keeps statements that contain message bodies out of the logs.

use tracing::{instrument::WithSubscriber, subscriber::NoSubscriber};

/// Suppresses sqlx's log of a statement, which has its full text: at debug level, or as a warning
/// if it is slow. This is impossible if only the `log` facade is in use.
pub(crate) async fn without_logging<T>(statement: impl Future<Output = T>) -> T {
    if tracing::dispatcher::has_been_set() {
        statement.with_subscriber(NoSubscriber::default()).await
    } else {
        statement.await
    }
}
