//! `acemq topology`: comparing a topology file with a broker.
//!
//! Every file format is read into the library's `Topology`, which the library plans, applies or
//! validates. This module only parses files and prints plans. It creates missing objects, and never
//! changes or deletes existing ones.

mod definitions;
mod file;
mod yaml;

use std::path::PathBuf;

use acemq::{
    management::Management,
    topology::{PlannedStatus, TopologyObject, TopologyPlan},
};
use clap::{Args, Subcommand};
use serde_json::value::RawValue;

use self::definitions::Definitions;
use crate::{
    connect::BrokerArguments,
    context::Context,
    exit::Exit,
    failure::{Failure, Result, ignore_broken_pipe},
    management::{self, HOW_TO_NAME, ManagementArguments},
    output::{Line, Table, escape},
    secret::Secret,
};

/// Plan, apply, validate or export a file of exchanges, queues and bindings
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Topology {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show missing and conflicting objects without changing anything
    #[command(after_help = PLAN_EXAMPLES)]
    Plan(FileArguments),
    /// Create missing objects, unless there is a conflict
    #[command(after_help = APPLY_EXAMPLES)]
    Apply(FileArguments),
    /// Check that the broker matches the file, without changing anything
    #[command(after_help = VALIDATE_EXAMPLES)]
    Validate(FileArguments),
    /// Print the exchanges, queues and bindings of a virtual host as RabbitMQ definitions (JSON)
    #[command(after_help = EXPORT_EXAMPLES)]
    Export(Export),
}

#[derive(Args, Debug)]
struct Export {
    #[command(flatten)]
    broker: BrokerArguments,
    #[command(flatten)]
    management: ManagementArguments,
}

#[derive(Args, Debug)]
struct FileArguments {
    /// Topology file: NAME.toml, NAME.yaml, or RabbitMQ definitions in NAME.json
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    broker: BrokerArguments,
    /// Management API URL, to compare bindings, policies and all arguments:
    /// http://user:password@host:15672/vhost [env: ACEMQ_MANAGEMENT_URL]
    #[arg(long, value_name = "URL", help_heading = "Broker")]
    management: Option<Secret>,
}

const EXAMPLES: &str = "\
Examples:
  acemq topology plan topology.toml
  acemq topology apply topology.yaml
  acemq topology validate topology.toml --json

Exit code 1 means that an object exists with different settings.";

const PLAN_EXAMPLES: &str = "\
Examples:
  acemq topology plan topology.toml
  acemq topology plan topology.toml --management http://localhost:15672";

const APPLY_EXAMPLES: &str = "\
Examples:
  acemq topology apply topology.toml
  acemq topology apply topology.yaml --json";

const VALIDATE_EXAMPLES: &str = "\
Examples:
  acemq topology validate topology.toml
  acemq topology validate topology.toml --quiet

Exits with 1 if an object exists with different settings, and with 5 if one is missing.
Bindings are checked only with --management.";

const EXPORT_EXAMPLES: &str = "\
Examples:
  acemq topology export > definitions.json

Needs the management API. Policies, users and exclusive queues are not exported.";

impl Topology {
    pub(crate) async fn run(self, context: &Context) -> Result {
        match self.command {
            Command::Plan(arguments) => arguments.run(Operation::Plan, context).await,
            Command::Apply(arguments) => arguments.run(Operation::Apply, context).await,
            Command::Validate(arguments) => arguments.run(Operation::Validate, context).await,
            Command::Export(export) => export.run(context).await,
        }
    }
}

impl Export {
    async fn run(self, context: &Context) -> Result {
        let mq = self.broker.connect(context).await?;
        let output = &context.output;
        let management = self.management.reach(&self.broker, &mq, context).await;
        mq.close().await?;
        let management = management.map_err(|failure| {
            failure.during("exporting a topology needs the management API").help(HOW_TO_NAME)
        })?;
        let definitions = Definitions::export(&management, |warning| output.warn(warning)).await?;
        if output.is_json() {
            return output.object(&definitions);
        }
        let text = serde_json::to_string_pretty(&definitions).map_err(std::io::Error::from)?;
        text.lines().try_for_each(|line| output.lines(&escape::json(line)))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Plan,
    Apply,
    Validate,
}

impl FileArguments {
    async fn run(self, operation: Operation, context: &Context) -> Result {
        let contents = file::read(&self.file)?;
        let management = self.management(context)?;
        let client = self.broker.connect(context).await?;
        let topology = contents.topology(&self.file, &client, &context.output).await?;
        let plan = match &management {
            Some(management) => client.plan_with(management, &topology).await?,
            None => client.plan(&topology).await?,
        };
        ignore_broken_pipe(show(&plan, context))?;
        let verdict = verdict(&plan, operation);
        if verdict.is_ok() {
            match operation {
                Operation::Plan => {}
                Operation::Apply => {
                    // `apply` would plan again.
                    client.declare(&topology).await.map_err(partly_applied)?;
                    let made = plan.changes().count();
                    context.output.note(Line::new().good(format!("{made} created or bound")));
                }
                Operation::Validate => {
                    let validated = match &management {
                        Some(management) => client.validate_with(management, &topology).await,
                        None => client.validate(&topology).await,
                    };
                    validated.map_err(without_plan)?;
                    warn_about_unchecked_bindings(&plan, context);
                }
            }
        }
        client.close().await?;
        verdict
    }

    fn management(&self, context: &Context) -> Result<Option<Management>> {
        let url = management::named(self.management.as_ref(), context);
        Ok(url.map(|url| Management::at(url.expose()).build()).transpose()?)
    }
}

/// A plan that passed validation lists a binding as missing only if it could not be checked.
fn warn_about_unchecked_bindings(plan: &TopologyPlan, context: &Context) {
    use TopologyObject::{Binding, ExchangeBinding};
    if plan.changes().any(|change| matches!(change.object, Binding { .. } | ExchangeBinding { .. }))
    {
        context.output.warn(format!("bindings were not checked; {HOW_TO_NAME}"));
    }
}

/// Exit code 2 would claim that nothing was done.
fn partly_applied(error: acemq::Error) -> Failure {
    let failure = without_plan(error);
    if failure.exit() != Exit::Usage {
        return failure;
    }
    let help = "the objects before this one were created; correct the file and apply it again";
    failure.exit_as(Exit::Failed).help(help)
}

/// The library appends the plan to some errors, but it has been printed already.
fn without_plan(error: acemq::Error) -> Failure {
    match error.to_string().split_once("\ntopology plan:") {
        Some((text, _)) => Failure::new(Exit::of(error.kind()), text),
        None => error.into(),
    }
}

fn show(plan: &TopologyPlan, context: &Context) -> Result {
    let output = &context.output;
    if output.is_json() {
        return output
            .object(&RawValue::from_string(plan.to_json()).map_err(std::io::Error::from)?);
    }
    let mut table = Table::new(["status", "object", "why"]);
    for item in plan.objects() {
        let (status, why) = match &item.status {
            PlannedStatus::Create => ("create", ""),
            PlannedStatus::Present => ("present", ""),
            PlannedStatus::Drift { reason, .. } => ("DRIFT", &**reason),
            PlannedStatus::Unknown { reason, .. } => ("UNKNOWN", &**reason),
            _ => ("?", ""),
        };
        table.row([status.to_owned(), item.object.to_string(), why.to_owned()]);
    }
    for other in plan.other_bindings() {
        table.row(["other".to_owned(), other.to_string(), "not in the file".to_owned()]);
    }
    output.table(&table, "the topology is empty")?;
    for note in plan.notes() {
        output.note(Line::new().faint("note: ").text(note));
    }
    Ok(())
}

fn verdict(plan: &TopologyPlan, operation: Operation) -> Result {
    if plan.has_drift() {
        let text = match operation {
            Operation::Apply => "an object exists with different settings; nothing was created",
            Operation::Plan | Operation::Validate => "an object exists with different settings",
        };
        return Err(Failure::new(Exit::Failed, text).help(
            "change the file, or delete the object (a queue with its messages) and apply the file \
             again",
        ));
    }
    Ok(())
}
