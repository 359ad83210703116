//! Saga instances: their lists, their steps, and the previews of changing them.
//!
//! `list` and `instance` render the diagnosis that `acemq saga` uses too. A change begins with a
//! form from `forms`, and `changes` turns it into a preview. Nothing is written until the operator
//! confirms that preview.

mod changes;
mod forms;
mod instance;
mod links;
mod list;

pub(super) use self::{
    changes::{decide, resume, resume_all, retry},
    forms::explain,
    instance::show,
    links::{anchor, badge},
    list::list,
};
