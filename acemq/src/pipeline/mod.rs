//! Pipelines of named steps, each with its own queue and consumers.
//!
//! Build one with [`Pipeline::builder`]. Each step has its own retries and
//! concurrency, and its queue shows its backlog. Every message carries a routing slip: either a
//! declared route of step names, or an [`Itinerary`](crate::Itinerary) of exchanges and routing
//! keys. Steps accept both and preserve the format.
//!
//! A step acknowledges its input after the broker confirms its output. A crash in between forwards
//! the message twice, both times with the same id. A step [in a transaction](Steps::with_inbox) drops
//! such a copy.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use acemq::{Message, pipeline::Pipeline};
//!
//! async fn count(text: Message<String>) -> anyhow::Result<Option<usize>> {
//!     Ok(Some(text.payload().len()))
//! }
//!
//! async fn print(length: Message<usize>) -> anyhow::Result<()> {
//!     println!("{} bytes", length.payload());
//!     Ok(())
//! }
//!
//! let mq = acemq::connect("memory://pipeline-intro").await?;
//! let lengths = Pipeline::builder(&mq, "lengths").step("count", count).last("print", print);
//! let lengths = lengths.start().await?;
//! lengths.send(&"hello".to_owned()).await?;
//! lengths.close().await?;
//! # mq.close().await
//! # }
//! ```

mod builder;
mod changes;
mod encoder;
#[cfg(all(any(test, fuzzing), feature = "_management"))]
pub(crate) mod fuzzing;
mod handler;
mod hop;
mod hop_id;
mod name;
mod options;
mod output;
mod plan;
mod record;
mod running;
mod send;
mod slip;
mod start;
mod state;
mod step;
mod steps;
#[cfg(test)]
mod tests;

pub use self::{
    builder::{PipelineBuilder, StepCodec},
    handler::StepHandler,
    running::{Pipeline, PipelineCounters},
    send::{RunReceipt, SendRun},
    start::{StartPipeline, StartStep},
    state::{
        AfterFilter, AfterJoin, AfterJoinLast, AfterLast, AfterStep, Entry, HasFormat, HasStep,
        TakesStep,
    },
    step::{PipelineStep, StepStats},
    steps::Steps,
};
