//! The driver for the AceMQ conformance kit. It answers one JSON request per line, and leaves all
//! judging to the kit's runner.

mod case;
mod failure;
mod handler;
mod op;
mod samples;

use std::io::{self, Write as _};

use anyhow::Context as _;
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::{
    case::Case,
    failure::Failure,
    op::{OPS, Op},
    samples::Samples,
};

fn main() -> anyhow::Result<()> {
    let url = std::env::var("ACEMQ_TCK_AMQP_URL").context("read ACEMQ_TCK_AMQP_URL")?;
    tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false).init();
    let mut driver = Driver { url, samples: Samples::install()?, case: None };
    // Handlers run on the runtime's threads while this one waits for the next request.
    let runtime = tokio::runtime::Runtime::new()?;
    for line in io::stdin().lines() {
        let answer = runtime.block_on(driver.answer(&line?));
        writeln!(io::stdout(), "{answer}")?;
    }
    Ok(runtime.block_on(driver.end())?)
}

struct Driver {
    url: String,
    samples: Samples,
    case: Option<Case>,
}

impl Driver {
    async fn answer(&mut self, line: &str) -> Value {
        let request: Value = serde_json::from_str(line).unwrap_or_default();
        match self.run(&request).await {
            Ok(result) => json!({ "id": request["id"], "ok": true, "result": result }),
            Err(failure) => json!({ "id": request["id"], "ok": false, "error": failure }),
        }
    }

    async fn run(&mut self, request: &Value) -> Result<Value, Failure> {
        match request["op"].as_str() {
            Some("hello") => {
                let version = env!("CARGO_PKG_VERSION");
                return Ok(json!({ "library": "acemq-rust", "version": version, "ops": OPS }));
            }
            Some("begin") => {
                // A previous case's leftovers must not fail this one.
                if let Err(error) = self.end().await {
                    eprintln!("closing the previous case: {error}");
                }
                self.samples.clear();
                let name = request["clientName"].as_str().unwrap_or("tck");
                self.case = Some(Case::begin(&self.url, name, request["confirms"] != false).await?);
            }
            Some("end") => self.end().await?,
            Some("metrics") => return Ok(self.samples.report()),
            _ => {
                let op = Op::deserialize(request).map_err(Failure::unsupported)?;
                let case = self.case.as_mut().ok_or_else(|| Failure::other("no case has begun"))?;
                return case.run(op).await;
            }
        }
        Ok(json!({}))
    }

    async fn end(&mut self) -> acemq::Result<()> {
        match self.case.take() {
            Some(case) => case.end().await,
            None => Ok(()),
        }
    }
}
