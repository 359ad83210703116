//! The gauges that show trouble, and the alert rules and dashboard in `deploy/` that use them.

mod backlog;
mod components;
mod deploy;
mod gauges;
mod lag;
mod queue_behind;
mod saga_failing;
mod scrape;
