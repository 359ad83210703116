//! The contestants, their jobs and the guarantees that they lack.
//!
//! The remarks on each library come from reading its source at the pinned version.

use std::{env, fs, path::Path};

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use contest::Kind::{self, Add, Consume, ExactlyOnce, Latency, Publish, Relay, Request, Retry};
use tokio::process::Command;

use super::{
    exactly_once::{self, Settings},
    with_acemq, with_lapin,
};
use crate::raw::Content;

/// The baseline: the raw clients, writing the same headers as acemq.
pub(super) const RAW: &str = "raw";
pub(super) const ACEMQ: &str = "acemq";
pub(super) const RIVER: &str = "River";

const TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

pub(super) struct Contestant {
    pub(super) name: &'static str,
    program: Program,
    /// The packages whose versions are reported.
    packages: &'static [&'static str],
    pub(super) capabilities: &'static [Capability],
}

enum Program {
    BuiltIn(BuiltIn),
    Rust,
    /// With its arguments.
    River(&'static [&'static str]),
}

/// The contestants that are built into this program.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum BuiltIn {
    Raw,
    Bare,
    Acemq,
    AcemqConcurrent,
    AcemqTwoHandlers,
    AcemqBatches,
    AcemqDefaults,
}

/// A job that a contestant does.
pub(super) struct Capability {
    pub(super) kind: Kind,
    /// The job's guarantees that the contestant cannot provide.
    pub(super) lacks: &'static str,
    pub(super) remark: &'static str,
}

const fn supports(kind: Kind) -> Capability {
    Capability { kind, lacks: "", remark: "" }
}

impl Capability {
    const fn lacks(self, lacks: &'static str) -> Self {
        Self { lacks, ..self }
    }

    const fn remark(self, remark: &'static str) -> Self {
        Self { remark, ..self }
    }
}

const EVERY_JOB: &[Capability] = &[
    supports(Publish),
    supports(Consume),
    supports(Request),
    supports(Retry),
    supports(Add),
    supports(Relay),
];
const SAFE_RETURN: &str = "at-least-once return";
const SAFE_COPY_AND_RETURN: &str = "confirm and mandatory for the copy; at-least-once return";
const CHANNEL_EACH: &str = "opens a channel and declares the queue for each message; encodes JSON";
const RIVER_DEFAULTS: &str =
    "needs no broker; 200 workers, fetch cooldown 100 ms, poll interval 1 s";

/// The libraries for RabbitMQ.
pub(super) const CONTESTANTS: &[Contestant] = &[
    Contestant {
        name: RAW,
        program: Program::BuiltIn(BuiltIn::Raw),
        packages: &["lapin", "sqlx"],
        capabilities: EVERY_JOB,
    },
    Contestant {
        name: ACEMQ,
        program: Program::BuiltIn(BuiltIn::Acemq),
        packages: &["acemq", "acemq-sql"],
        capabilities: EVERY_JOB,
    },
    Contestant {
        name: "raw without headers",
        program: Program::BuiltIn(BuiltIn::Bare),
        packages: &["lapin"],
        capabilities: &[supports(Publish), supports(Request), supports(Retry).lacks(SAFE_RETURN)],
    },
    Contestant {
        name: "deadpool-lapin",
        program: Program::Rust,
        packages: &["deadpool-lapin"],
        capabilities: &[
            supports(Publish).remark("handwritten"),
            supports(Consume).remark("handwritten"),
        ],
    },
    Contestant {
        name: "ruststream",
        program: Program::Rust,
        packages: &["ruststream", "ruststream-lapin", "ruststream-sqlx"],
        capabilities: &[
            supports(Publish).lacks("mandatory"),
            supports(Consume),
            supports(Request)
                .lacks("confirm and mandatory for the request")
                .remark("the responder decodes and encodes JSON"),
            supports(Retry).lacks(SAFE_COPY_AND_RETURN),
            supports(Add).remark("a record is a number and a body, in a table with one index"),
            supports(Relay)
                .lacks("mandatory")
                .remark("holds row locks while it publishes, and deletes row by row"),
        ],
    },
    Contestant {
        name: "rust-rabbit",
        program: Program::Rust,
        packages: &["rust-rabbit"],
        capabilities: &[
            supports(Publish)
                .lacks("confirms; a returned message goes unnoticed")
                .remark(CHANNEL_EACH),
            supports(Consume).remark("decodes JSON"),
            supports(Retry)
                .lacks(SAFE_COPY_AND_RETURN)
                .remark("declares the delay queue for each message"),
        ],
    },
    Contestant {
        name: "apalis-amqp",
        program: Program::Rust,
        packages: &["apalis", "apalis-amqp"],
        capabilities: &[
            supports(Publish).lacks("confirms, mandatory").remark(CHANNEL_EACH),
            supports(Consume).remark("decodes JSON"),
        ],
    },
];

const CONCURRENT_ACEMQ: Contestant = Contestant {
    name: ACEMQ,
    program: Program::BuiltIn(BuiltIn::AcemqConcurrent),
    packages: &["acemq", "acemq-sql"],
    capabilities: &[
        supports(ExactlyOnce).remark("8 handlers, shared transactions"),
        supports(Latency)
            .remark("8 handlers, shared transactions; the writer calls `wake()` after its commit"),
    ],
};

const TUNED_RIVER: Contestant = Contestant {
    name: RIVER,
    program: Program::River(&[]),
    packages: &["riverqueue"],
    capabilities: &[
        supports(ExactlyOnce)
            .remark("needs no broker; 200 workers, fetch cooldown 2 ms, poll interval 20 ms"),
        supports(Latency)
            .remark("needs no broker; 200 workers, fetch cooldown 1 ms, poll interval 20 ms"),
    ],
};

/// The contestants from an order's commit to its exactly-once effect.
pub(super) const EXACTLY_ONCE: &[Contestant] = &[
    CONCURRENT_ACEMQ,
    Contestant {
        name: "acemq with batches",
        program: Program::BuiltIn(BuiltIn::AcemqBatches),
        packages: &["acemq", "acemq-sql"],
        capabilities: &[
            supports(ExactlyOnce).remark("2 handlers, up to 100 events per transaction")
        ],
    },
    Contestant {
        name: "acemq with defaults",
        program: Program::BuiltIn(BuiltIn::AcemqDefaults),
        packages: &["acemq", "acemq-sql"],
        capabilities: &[
            supports(ExactlyOnce).remark("one handler, shared transactions"),
            supports(Latency).remark("one handler, shared transactions"),
        ],
    },
    TUNED_RIVER,
    Contestant {
        name: "River with defaults",
        program: Program::River(&["--defaults"]),
        packages: &["riverqueue"],
        capabilities: &[
            supports(ExactlyOnce).remark(RIVER_DEFAULTS),
            supports(Latency).remark(RIVER_DEFAULTS),
        ],
    },
];

/// acemq and River with the same number of workers, and each with another number.
pub(super) const SAME_WORKERS: &[Contestant] = &[
    CONCURRENT_ACEMQ,
    Contestant {
        name: "acemq with 2 handlers",
        program: Program::BuiltIn(BuiltIn::AcemqTwoHandlers),
        packages: &["acemq", "acemq-sql"],
        capabilities: &[supports(ExactlyOnce).remark("shared transactions")],
    },
    Contestant {
        name: "River with 8 workers",
        program: Program::River(&["--same-workers"]),
        packages: &["riverqueue"],
        capabilities: &[supports(ExactlyOnce)
            .remark("needs no broker; fetch cooldown 2 ms, poll interval 20 ms")],
    },
    TUNED_RIVER,
];

impl BuiltIn {
    pub(crate) async fn serve(self) -> Result<()> {
        match self {
            Self::Raw => contest::serve(|job| with_lapin::work(job, Content::SameAsAcemq)).await,
            Self::Bare => contest::serve(|job| with_lapin::work(job, Content::Bare)).await,
            Self::Acemq => contest::serve(with_acemq::work).await,
            Self::AcemqConcurrent => exactly_once::serve(Settings::Concurrent).await,
            Self::AcemqTwoHandlers => exactly_once::serve(Settings::TwoHandlers).await,
            Self::AcemqBatches => exactly_once::serve(Settings::Batches).await,
            Self::AcemqDefaults => exactly_once::serve(Settings::Defaults).await,
        }
    }
}

impl Contestant {
    /// The messages to prepare for a job. Plain consumers all get identical ones without headers. A
    /// retry or a relay needs the contestant's own format.
    pub(super) fn content(&self, kind: Kind) -> Content {
        match self.program {
            _ if kind == Consume => Content::Bare,
            Program::BuiltIn(BuiltIn::Bare) => Content::Bare,
            Program::BuiltIn(_) => Content::SameAsAcemq,
            _ => Content::Bare,
        }
    }

    pub(super) fn command(&self) -> Result<Command> {
        let this = env::current_exe()?;
        // `./bench` builds them here.
        let peers = this.ancestors().nth(2).context("no target folder")?.join("peers");
        let mut command;
        match self.program {
            Program::BuiltIn(role) => {
                let role = role.to_possible_value().context("a contestant has no name")?;
                command = Command::new(this);
                command.args(["--contestant", role.get_name()]);
            }
            Program::Rust => command = Command::new(peers.join("release").join(self.name)),
            Program::River(arguments) => {
                command = Command::new(peers.join("release/river"));
                command.args(arguments);
            }
        }
        Ok(command)
    }

    /// Returns the name and the pinned version of each of its packages.
    pub(super) fn versions(&self) -> Result<Vec<String>> {
        let file = match self.program {
            Program::BuiltIn(_) => "bench/Cargo.lock",
            Program::Rust | Program::River(_) => "peers/rust/Cargo.lock",
        };
        let pins = fs::read_to_string(Path::new(TOOLS).join(file))?;
        let version = |package| {
            let (_, rest) = pins.split_once(&format!("name = \"{package}\"\nversion = \""))?;
            Some(format!("{package} {}", rest.split('"').next()?))
        };
        let versions: Option<_> = self.packages.iter().map(version).collect();
        versions.with_context(|| format!("{file} does not pin all of {:?}", self.packages))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_package_has_one_pinned_version() {
        for pinned in CONTESTANTS
            .iter()
            .chain(EXACTLY_ONCE)
            .flat_map(|contestant| contestant.versions().unwrap())
        {
            let (_, version) = pinned.split_once(' ').unwrap();
            assert!(version.split('.').all(|part| part.parse::<u32>().is_ok()), "{pinned}");
        }
    }
}
