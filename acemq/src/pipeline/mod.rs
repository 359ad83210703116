//! Pipelines of named steps, each with its own queue and consumers.
//!
//! Build one with [`Client::pipeline`](crate::Client::pipeline). Each step has its own retries and
//! concurrency, and its queue shows its backlog. Every message carries a routing slip: either a
//! declared route of step names, or an [`Itinerary`](crate::Itinerary) of exchanges and routing
//! keys. Steps accept both and preserve the format.
//!
//! A step acknowledges its input after the broker confirms its output. A crash in between forwards
//! the message twice, both times with the same id.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use acemq::{HandlerError, Message};
//!
//! async fn count(text: Message<String>) -> Result<Option<usize>, HandlerError> {
//!     Ok(Some(text.payload().len()))
//! }
//!
//! async fn print(length: Message<usize>) -> Result<(), HandlerError> {
//!     println!("{} bytes", length.payload());
//!     Ok(())
//! }
//!
//! let mq = acemq::connect("memory://pipeline-intro").await?;
//! let lengths = mq.pipeline("lengths").step("count", count).last("print", print).start().await?;
//! lengths.send(&"hello".to_owned()).await?;
//! lengths.close().await?;
//! # mq.close().await
//! # }
//! ```

mod builder;
mod encoder;
#[cfg(all(any(test, fuzzing), feature = "management"))]
pub(crate) mod fuzzing;
mod handler;
mod hop_id;
mod name;
mod options;
mod plan;
mod running;
mod send;
mod slip;
mod start;
mod state;
mod step;
#[cfg(test)]
mod tests;

pub use self::{
    builder::{PipelineBuilder, StepCodec},
    running::{Pipeline, PipelineCounters},
    send::{RunReceipt, SendRun},
    start::{StartPipeline, StartStep},
    state::{
        AfterFilter, AfterJoin, AfterJoinLast, AfterLast, AfterStep, Entry, HasFormat, HasStep,
        TakesStep,
    },
    step::{PipelineStep, StepStats},
};
