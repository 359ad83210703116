//! Request/reply (RPC) over queues.
//!
//! Use a request only if the caller cannot continue without the answer. Otherwise publish an
//! [`Event`](crate::Event). A saga asks another service with a
//! [`message_step`](crate::saga::DurableStepBuilder::message_step), which survives a crash.
//!
//! A [`Requester`] receives all replies on one queue and matches them to requests by correlation
//! id. The server side is a consumer started with [`respond`](crate::ConsumerBuilder::respond).
//! Requests time out after 30 seconds by default.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use acemq::{HandlerError, Message, Queue};
//!
//! async fn double(request: Message<u64>) -> Result<u64, HandlerError> {
//!     Ok(*request.payload() * 2)
//! }
//!
//! let mq = acemq::connect("memory://request-module").await?;
//! mq.declare_queue(&Queue::new("double").dead_letters()).await?;
//! let _responder = mq.consumer::<u64>("double").respond(double).await?;
//!
//! let requester = mq.requester().await?;
//! let requests = requester.to::<u64, u64>("", "double");
//! assert_eq!(requests.request(&21).await?, 42);
//! mq.close().await?;
//! # Ok(()) }
//! ```
//!
//! # Limits
//!
//! Responders in other languages ignore the deadline of `skip_abandoned`. For them, set the request's
//! `expiration` to the timeout, so that the broker dead-letters most abandoned requests.
//!
//! Never set `overflow` to `reject-publish` on a reply queue, for example through a broad policy. A
//! responder keeps trying to send a reply that the broker refuses, so one caller's full queue could stop
//! it for all callers.
//!
//! A reply address must be a queue's name or a direct reply-to address. With Spring's form
//! `exchange/routingKey`, the handler runs, and then the request is dead-lettered.
//!
//! # Failures
//!
//! | What happened | The caller sees | Was the work done? |
//! |---|---|---|
//! | It has no connection or no reply queue | `Timeout` or `Connect` | No |
//! | The connection is lost before the request is confirmed | `Lost` | Maybe |
//! | The connection is lost after that | The reply, or `Timeout`. It is `Lost` with direct reply-to, or if the broker still holds the old reply queue. | Maybe |
//! | The responder is killed or disconnected | A delay, while the request is redelivered | Twice, unless the responder is idempotent |
//! | The responder cannot reach the broker to reply | A delay, while the responder holds the reply | Once |
//! | The broker has a memory or disk alarm | `Timeout` or `Blocked` | Maybe |
//!
//! If a reply needs a claim-check store or schema registry that is down, the responder holds it until
//! the request's deadline. Without a deadline, the caller gets a `Responder` error within 30 seconds,
//! and a retry repeats the work. So give requests a deadline, with `skip_abandoned`.

mod builder;
mod confidential;
mod deadline;
mod pending;
mod replies;
mod reply;
mod requester;
mod requests;
mod responder;
mod send;
#[cfg(test)]
mod tests;

pub use self::{
    builder::RequesterBuilder,
    reply::ResponderCounters,
    requester::{Requester, RequesterCounters},
    requests::Requests,
    responder::{Responder, StartResponder},
    send::SendRequest,
};
