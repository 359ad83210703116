//! Saga instances: their lists, their steps, and the previews of changing them.
//!
//! `list` and `instance` render the diagnosis that `acemq saga` uses too. A change begins with a
//! form from `forms`, and `changes` turns it into a preview. Nothing is written until the operator
//! confirms that preview.

mod changes;
mod forms;
mod instance;
mod list;

use acemq::saga::SagaInstance;
use maud::{Markup, html};
use serde::{Deserialize, Serialize};

pub(super) use self::{
    changes::{decide, resume, resume_all, retry},
    forms::explain,
    instance::show,
    list::list,
};
use super::request::link;
use crate::commands::{
    console::census::Group,
    saga::view::{instance_status, name},
};

/// An instance, or one of its steps.
#[derive(Deserialize, Serialize)]
struct Which {
    table: String,
    saga: String,
    id: String,
    step: Option<String>,
}

impl Which {
    fn of(table: &str, instance: &SagaInstance) -> Self {
        let SagaInstance { saga, id, .. } = instance;
        Self { table: table.to_owned(), saga: saga.clone(), id: id.clone(), step: None }
    }
}

/// A URL that names the instance.
fn about(path: &str, table: &str, instance: &SagaInstance) -> String {
    link(path, &Which::of(table, instance))
}

fn href(table: &str, instance: &SagaInstance) -> String {
    about("/sagas/instance", table, instance)
}

/// The URL of resuming all instances that have halted at a step, for a button on the page `from`.
fn resume_all_link(table: &str, saga: &str, step: &str, from: &str) -> String {
    link("/sagas/resume-all", &[("table", table), ("saga", saga), ("step", step), ("from", from)])
}

pub(super) fn anchor(table: &str, instance: &SagaInstance) -> Markup {
    html! { a.id.whole href=(href(table, instance)) data-row { (name(instance)) } }
}

/// The instance's trouble, or else its status.
pub(super) fn badge(instance: &SagaInstance) -> Markup {
    let state = match Group::of(instance) {
        Group::Trouble(trouble) => trouble.name().to_owned(),
        Group::Overdue => "overdue".to_owned(),
        Group::Status(_) => instance_status(instance),
    };
    html! { span.badge.(state) { (state) } }
}
