//! The gauges that show trouble, and the alert rules and dashboard in `deploy/` that use them.

mod components;
mod deploy;
mod gauges;
mod saga_failing;
mod scrape;
