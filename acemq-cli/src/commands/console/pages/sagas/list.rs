//! The Sagas page: tabs with counts, and the instances of one tab.

use std::collections::BTreeSet;

use acemq::saga::{SagaInstance, SagaStatus};
use axum::http::Uri;
use maud::{Html, html};
use serde::Deserialize;

use super::links::{anchor, badge, resume_all_link};
use crate::{
    commands::{
        console::{
            app::App,
            census::{Census, Count, Group, READ},
            pages::{
                parts::{act, ago, empty, no_database, number, page_links, table_failure},
                request::{Page, State, link, query},
                view::View,
            },
            snapshot::elide,
            stores::Stores,
        },
        saga::{
            trouble::{FINISHED, Trouble, UNFINISHED},
            view::{decisive, is_hook, reason},
        },
    },
    failure::{Failure, Result},
};

/// How many finished instances of a status are counted. They can number millions.
const COUNTED: u64 = 10_000;
/// A page reads the instances of all pages before it, so their number is limited.
const PAGES: usize = 50;

#[derive(Clone, Copy, PartialEq)]
enum Tab {
    /// Unresolved and unfinished instances.
    Open,
    Only(Group),
    Finished(SagaStatus),
}

impl Tab {
    fn all() -> impl Iterator<Item = Self> {
        let troubles = Trouble::ALL.map(Group::Trouble).into_iter();
        let groups = troubles.chain([Group::Overdue]).chain(UNFINISHED.map(Group::Status));
        [Self::Open].into_iter().chain(groups.map(Self::Only)).chain(FINISHED.map(Self::Finished))
    }

    fn name(self) -> String {
        match self {
            Self::Open => "open".to_owned(),
            Self::Only(Group::Trouble(trouble)) => trouble.name().to_owned(),
            Self::Only(Group::Overdue) => "overdue".to_owned(),
            Self::Only(Group::Status(status)) | Self::Finished(status) => status.to_string(),
        }
    }

    /// Whether it has the open instances of this group.
    fn has(self, group: Group) -> bool {
        self == Self::Open || self == Self::Only(group)
    }

    fn href(self, saga: Option<&str>) -> String {
        link("/sagas", &[("status", Some(&*self.name())), ("saga", saga)])
    }

    fn page_href(self, saga: Option<&str>, page: usize) -> String {
        format!("{}&page={page}", self.href(saga))
    }
}

/// What the page shows of one table.
struct Listing {
    /// Its instances are those of the tab.
    census: Census,
    /// Empty for a single saga, whose history no index counts.
    finished: Vec<(SagaStatus, Count)>,
}

impl Listing {
    /// Reads at least the first `reach` instances of the tab.
    async fn read(
        stores: &Stores,
        table: &str,
        wanted: Tab,
        saga: Option<&str>,
        reach: usize,
    ) -> Result<Self> {
        let mut census = Census::take(stores, table, saga, reach).await?;
        if let Tab::Only(group @ (Group::Overdue | Group::Status(_))) = wanted {
            // The database cannot leave out the other groups, which may have filled its answers.
            let others = census.count(|other| !other.is_healthy() && other != group).known;
            let others = usize::try_from(others).unwrap_or(usize::MAX).min(PAGES * READ);
            if others > 0 {
                census = Census::take(stores, table, saga, reach + others).await?;
            }
        }
        census.instances.retain(|instance| wanted.has(Group::of(instance)));
        if let Tab::Finished(status) = wanted {
            // The extra one shows that the list is truncated.
            census.instances = stores.newest(table, saga, status, reach + 1).await?;
            census.sagas.extend(stores.recent_sagas(table).await?);
        }
        let mut finished = Vec::new();
        for status in FINISHED.into_iter().filter(|_| saga.is_none()) {
            let found = stores.count(table, status, COUNTED + 1).await?;
            finished.push((status, Count { known: found.min(COUNTED), has_more: found > COUNTED }));
        }
        Ok(Self { census, finished })
    }

    fn count(&self, tab: Tab) -> Option<Count> {
        let Tab::Finished(wanted) = tab else { return Some(self.census.count(|it| tab.has(it))) };
        self.finished.iter().find(|(status, _)| *status == wanted).map(|(_, count)| *count)
    }

    fn page(&self, page: usize) -> &[SagaInstance] {
        self.census.instances.chunks(READ).nth(page - 1).unwrap_or_default()
    }

    fn has_more(&self, tab: Tab, page: usize) -> bool {
        let read = self.census.instances.len();
        let exceeds = |count: Count| count.has_more || count.known > read as u64;
        read > page * READ || self.count(tab).is_some_and(exceeds)
    }
}

#[derive(Deserialize)]
struct Filter {
    status: Option<String>,
    saga: Option<String>,
    page: Option<usize>,
}

pub(in super::super) async fn list(app: State, uri: Uri) -> Page {
    let Filter { status, saga, page } = query(&uri)?;
    let page = page.unwrap_or(1).clamp(1, PAGES);
    let saga = saga.as_deref();
    let wanted = match status {
        None => Tab::Open,
        Some(text) => Tab::all()
            .find(|tab| tab.name().eq_ignore_ascii_case(&text))
            .ok_or_else(|| Failure::usage(format!("there is no saga status {text}")))?,
    };
    let mut sections = Vec::new();
    if app.stores.is_some() {
        let stores = app.stores()?;
        for table in stores.saga_tables() {
            let listing = Listing::read(stores, &table, wanted, saga, page * READ).await;
            sections.push((table, listing));
        }
    }
    let listings = Vec::from_iter(sections.iter().filter_map(|(_, listing)| listing.as_ref().ok()));
    // An action or a worker can empty the last page.
    let filled = listings.iter().map(|listing| listing.census.instances.len().div_ceil(READ));
    let page = page.min(filled.max().unwrap_or(1)).max(1);
    let has_more = listings.iter().any(|listing| listing.has_more(wanted, page));
    let content = html! {
        div.title { h1 { "Sagas" } (tabs(&listings, wanted, saga)) }
        (sagas(&listings, wanted, saga))
        @if sections.is_empty() { section.card { (no_database()) } }
        @for (table, listing) in &sections { section.card {
            h2 { (table) }
            @match listing {
                Err(error) => (table_failure(table, error)),
                Ok(listing) if listing.census.instances.is_empty() && !listing.has_more(wanted, page) => {
                    (empty(&format!("No {} instances", wanted.name()), "Choose another status to see the others."))
                }
                Ok(listing) => {
                    (halts(&app, table, &listing.census.instances, &wanted.page_href(saga, page)))
                    (instances(table, listing, wanted, page))
                }
            }
        } }
        (page_links(page, has_more && page < PAGES, |page| wanted.page_href(saga, page)))
    };
    Ok(View::new("Sagas", content).refresh(5_000))
}

/// A group that needs attention has a tab only while it has an instance.
fn tabs(listings: &[&Listing], wanted: Tab, saga: Option<&str>) -> Html {
    let tab = |tab: Tab| {
        let name = tab.name();
        let total: Option<Count> = listings.iter().map(|listing| listing.count(tab)).sum();
        let total = total.filter(|_| !listings.is_empty());
        let is_trouble = matches!(tab, Tab::Only(group) if !group.is_healthy());
        html! { @if !is_trouble || total.is_some_and(|total| total.known > 0) || tab == wanted {
            a class=[is_trouble.then_some(&name)] href=(tab.href(saga))
                aria-current=[(tab == wanted).then_some("true")] {
                (name)
                @if let Some(total) = total { " " b { (number(total.known)) @if total.has_more { "+" } } }
            }
        } }
    };
    html! { nav.tabs aria-label="Status" { @for each in Tab::all() { (tab(each)) } } }
}

/// The filter by saga. Empty if there is nothing to choose.
fn sagas(listings: &[&Listing], tab: Tab, chosen: Option<&str>) -> Html {
    let known = listings.iter().flat_map(|listing| &listing.census.sagas);
    let names = BTreeSet::from_iter(known.map(String::as_str).chain(chosen));
    let choices = [None].into_iter().chain(names.iter().copied().map(Some));
    html! { nav.tabs aria-label="Saga" { @if names.len() > 1 || chosen.is_some() {
        @for saga in choices {
            a href=(tab.href(saga)) aria-current=[(saga == chosen).then_some("true")] {
                (saga.unwrap_or("all sagas"))
            }
        }
    } } }
}

/// A button for each step at which one of the instances has halted.
fn halts(app: &App, table: &str, instances: &[SagaInstance], from: &str) -> Html {
    let halted = instances.iter().filter(|instance| instance.is_halted);
    let steps =
        halted.filter_map(|instance| Some((&instance.saga, &instance.current_step()?.name)));
    html! {
        @for (saga, step) in BTreeSet::from_iter(steps) {
            div.notice.bad.offer {
                div { "Instances of " strong { (saga) } " have halted at " strong { (step) } ". Nothing is undone." }
                (act(app, &resume_all_link(table, saga, step, from), "", "Resume all…"))
            }
        }
    }
}

fn instances(table: &str, listing: &Listing, tab: Tab, page: usize) -> Html {
    let found = listing.page(page);
    let before = (page - 1) * READ;
    let order = match tab {
        Tab::Finished(_) => "the most recently finished",
        _ => "those in trouble, then the least recently changed",
    };
    html! {
        table {
            thead { tr { th { "Instance" } th { "Status" } th { "Step" } th.wide { "Reason" } th { "Changed" } } }
            tbody { @for instance in found {
                tr {
                    td { (anchor(table, instance)) }
                    td { (badge(instance)) }
                    td data-label="Step" { @if let Some(step) = decisive(instance) {
                        @if is_hook(instance, step) { span.whole.muted { "failure hook" } }
                        @else { span.whole { (step.name) } }
                    } }
                    td { (elide(&reason(instance).unwrap_or_default())) }
                    td.muted { (ago(instance.updated_at)) }
                }
            } }
        }
        @if !found.is_empty() && (page > 1 || listing.has_more(tab, page)) {
            p.muted {
                "Showing " (number(before as u64 + 1)) " to " (number((before + found.len()) as u64)) ": " (order) "."
                @if page == PAGES && listing.has_more(tab, page) { " The rest is not listed." }
            }
        }
    }
}
