//! Compares `released/api`, the record of what any release has promised, with `tools/api/current`.

use std::{collections::BTreeSet, fs, path::Path};

/// The prefix of items with `#[doc(hidden)]`.
const HIDDEN: &str = "hidden ";

/// Drops the modules from our own paths. A signature names a type by any one of its public paths, or
/// by the private file that defines it, and both may change. [`public_paths`] covers the modules.
/// `management` stays: its names repeat those of other modules.
fn normalize(line: &str) -> String {
    let is_module = |name: &str| {
        name != "management" && name.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'))
    };
    let mut normal = String::new();
    for part in line.split_inclusive("::") {
        let is_ours =
            ["acemq::", "acemq::management::", "acemq_sql::"].iter().any(|it| normal.ends_with(it));
        if !(is_ours && part.strip_suffix("::").is_some_and(is_module)) {
            normal.push_str(part);
        }
    }
    // Two spellings of one type, and the private field of a struct that nobody can construct.
    let normal = sort_auto_bounds(normal.replace("acemq::Result<R, ", "core::result::Result<R, "));
    normal
        .strip_suffix("(_)")
        .filter(|it| it.starts_with("pub struct "))
        .unwrap_or(&normal)
        .to_owned()
}

/// rustdoc lists the bounds of `Send` and `Sync` in the order of a type's private fields.
fn sort_auto_bounds(line: String) -> String {
    let is_auto = ["Send", "Sync"].iter().any(|name| line.contains(&format!("::{name} for ")));
    let Some((item, bounds)) = line.split_once(" where ").filter(|_| is_auto) else { return line };
    let mut bounds: Vec<_> = bounds.split(", ").collect();
    bounds.sort_unstable();
    format!("{item} where {}", bounds.join(", "))
}

/// Programs before 0.1.2 leave out the stores' parameter `D`, whose default the listing does not show.
#[expect(dead_code, reason = "it only has to compile")]
fn default_source_has_released_types<DB: acemq_sql::SqlDatabase>() {
    use std::marker::PhantomData;

    use acemq_sql::{
        HandlerTransaction as Tx, SqlIdempotency, SqlSagaStore, SqlStreamCheckpoints,
        TransactionHold as Hold,
    };

    fn check<DB: acemq_sql::SqlDatabase>(
        _: PhantomData<impl acemq::TransactionalStore<Transaction = Tx<DB>, Hold = Hold<DB>>>,
        _: PhantomData<impl acemq::TransactionalSagaStore<Transaction = Tx<DB>, Hold = Hold<DB>>>,
        _: PhantomData<
            impl acemq::TransactionalCheckpointStore<Transaction = Tx<DB>, Hold = Hold<DB>>,
        >,
    ) {
    }
    check::<DB>(
        PhantomData::<SqlIdempotency<DB>>,
        PhantomData::<SqlSagaStore<DB>>,
        PhantomData::<SqlStreamCheckpoints<DB>>,
    );
}

/// Programs before 0.1.3 leave out the sagas' parameter `State`.
#[expect(dead_code, reason = "it only has to compile")]
fn default_state_has_released_types(
    store: acemq::MemorySagaStore,
) -> acemq::DurableStepBuilder<u8, u8, u8, acemq::MemorySagaStore> {
    let saga: acemq::DurableSagaBuilder<u8, _> = acemq::Saga::durable("order", store);
    saga.step("pay", async |input: u8, _: acemq::StepContext| Ok(input))
}

/// rustdoc no longer lists these for the hidden enum.
#[expect(dead_code, reason = "it only has to compile")]
fn reply_outcome_is_send_and_sync() -> impl Send + Sync {
    acemq::ReplyOutcome::Continued
}

/// The path at the start of `text`, without generics or a trailing colon.
fn path(text: &str) -> &str {
    text.split([' ', '<', '(']).next().unwrap_or(text).trim_end_matches(':')
}

/// Every path that a program can import: those of the items directly in a public module.
fn public_paths<'a>(lines: impl Iterator<Item = &'a str> + Clone) -> BTreeSet<&'a str> {
    let modules: BTreeSet<_> = lines.clone().filter_map(|it| it.strip_prefix("pub mod ")).collect();
    let declared = lines.filter_map(|line| {
        let (_attributes, declaration) = line.split_once("pub ")?;
        declaration.split(' ').find(|word| word.contains("::")).map(path)
    });
    declared
        .filter(|path| path.rsplit_once("::").is_some_and(|(parent, _)| modules.contains(parent)))
        .collect()
}

/// The released paths whose item was removed or moved to another module.
fn lost_paths<'a>(old: &'a str, new: &'a str) -> Vec<&'a str> {
    let old = public_paths(old.lines().filter(|line| !line.starts_with(HIDDEN)));
    let new = public_paths(new.lines().map(|line| line.trim_start_matches(HIDDEN)));
    old.difference(&new).copied().collect()
}

/// The first release had this narrower bound, which the newest listing does not show.
#[test]
fn any_std_error_converts_into_handler_error() {
    fn convert<E: std::error::Error + Send + Sync + 'static>(error: E) -> acemq::HandlerError {
        error.into()
    }
    assert!(!convert(std::fmt::Error).is_fatal());
}

/// The lines whose removal or addition can stop a dependent crate from compiling.
fn breaking_changes(old: &str, new: &str) -> Vec<String> {
    // A released item may become hidden. What a release had hidden already was not promised by it.
    let is_hidden_type = |name: &str| {
        let kinds = ["hidden pub struct ", "hidden #[non_exhaustive] pub enum "];
        let declared =
            new.lines().filter_map(|line| kinds.iter().find_map(|kind| line.strip_prefix(kind)));
        declared.map(normalize).any(|it| path(&it) == path(name))
    };
    // rustdoc lists no auto traits for a hidden type, so `paths.rs` checks those.
    let is_unlisted = |line: &str| {
        let auto_traits = ["core::marker::Send for ", "core::marker::Sync for "];
        auto_traits.iter().find_map(|it| line.split_once(it)).is_some_and(|it| is_hidden_type(it.1))
    };
    let hidden: BTreeSet<_> =
        old.lines().filter_map(|line| line.strip_prefix(HIDDEN)).map(normalize).collect();
    let old: BTreeSet<_> =
        old.lines().filter(|it| !it.starts_with(HIDDEN)).map(normalize).collect();
    let new: BTreeSet<_> =
        new.lines().map(|line| normalize(line.trim_start_matches(HIDDEN))).collect();
    // Variants, fields and required trait items, each with the item that it belongs to.
    let parent = |line: &str| {
        let member = line.trim_start_matches("#[non_exhaustive] ").split_once(' ')?.1;
        Some(path(member).rsplit_once("::")?.0.to_owned())
    };
    let has_members: BTreeSet<_> = old.iter().filter_map(|line| parent(line)).collect();
    let exhaustive: BTreeSet<_> = old
        .iter()
        .filter_map(|line| match line.strip_prefix("pub struct ") {
            Some(name) => has_members.contains(path(name)).then_some(name),
            None => ["pub enum ", "pub trait ", "pub "].iter().find_map(|it| line.strip_prefix(it)),
        })
        .map(path)
        .collect();
    let removed =
        old.difference(&new).filter(|line| !line.starts_with("required ") && !is_unlisted(line));
    let added = new
        .difference(&old)
        .filter(|line| !hidden.contains(*line))
        .filter(|line| parent(line).is_some_and(|parent| exhaustive.contains(&*parent)));
    removed.map(|line| format!("- {line}")).chain(added.map(|line| format!("+ {line}"))).collect()
}

#[test]
fn released_api_has_no_breaking_changes() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    for file in ["acemq.txt", "acemq-sql.txt"] {
        let old = fs::read_to_string(package.join("released/api").join(file)).unwrap();
        let new = fs::read_to_string(package.join("../api/current").join(file)).unwrap();
        let lost = lost_paths(&old, &new);
        assert!(lost.is_empty(), "{file} lacks released paths:\n{}", lost.join("\n"));
        let changes = breaking_changes(&old, &new);
        assert!(changes.is_empty(), "{file} has breaking changes:\n{}", changes.join("\n"));
    }
}

#[test]
fn moving_public_item_is_reported() {
    let modules = "pub mod acemq\npub mod acemq::consume\npub mod acemq::publish\n";
    for (item, path) in [
        ("pub struct acemq::consume::Router<S, K: acemq::Kind>", "acemq::consume::Router"),
        ("#[non_exhaustive] pub enum acemq::consume::Ack", "acemq::consume::Ack"),
        ("pub trait acemq::consume::Store: core::marker::Send", "acemq::consume::Store"),
        ("pub type acemq::consume::Tag = u64", "acemq::consume::Tag"),
        ("pub const acemq::consume::LIMIT: u8", "acemq::consume::LIMIT"),
        ("pub async fn acemq::consume::start(u8)", "acemq::consume::start"),
        ("pub mod acemq::consume::router", "acemq::consume::router"),
    ] {
        let old = format!("{modules}{item}\n");
        let moved = item.replace("consume", "publish");
        assert_eq!(lost_paths(&old, &format!("{modules}{moved}")), [path]);
        assert!(lost_paths(&old, &format!("{old}{moved}")).is_empty(), "re-exported {path}");
        assert!(lost_paths(&old, &format!("{modules}{HIDDEN}{item}")).is_empty(), "hidden {path}");
    }
}

#[test]
fn moving_private_file_is_not_reported() {
    let old = "pub mod acemq_sql\n\
               impl acemq::saga::private::SagaStore for acemq_sql::Store\n\
               pub fn acemq_sql::routes() -> acemq::management::private::Routes\n\
               pub fn acemq_sql::private::Open<T>::close(self)\n";
    let new = old.replace("private", "folder::file_2");
    assert!(lost_paths(old, &new).is_empty());
    assert!(breaking_changes(old, &new).is_empty());
}

#[test]
fn only_breaking_changes_are_reported() {
    let old = "pub enum acemq::Closed<T>\npub acemq::Closed::A\npub acemq::Closed::A::x: u8\n\
               #[non_exhaustive] pub enum acemq::Open\n\
               pub struct acemq::Plain\npub acemq::Plain::x: u8\n\
               pub trait acemq::Store: Send\npub fn acemq::connect(u8) -> acemq::Plain\n";
    for (added, breaks) in [
        ("pub acemq::Closed::B(u8)", 1),
        ("pub acemq::Closed::A::y: u8", 1),
        ("pub acemq::Plain::y: u8", 1),
        ("required acemq::Store::get", 1),
        ("pub acemq::Open::B", 0),
        ("pub fn acemq::Store::provided(&self)", 0),
        ("required acemq::NewTrait::get", 0),
    ] {
        assert_eq!(breaking_changes(old, &format!("{old}{added}")).len(), breaks, "{added}");
    }
    assert_eq!(breaking_changes(old, &old.replace("(u8)", "(u16)")).len(), 1);
    let retired = old.replace("pub fn", "hidden pub fn");
    assert!(breaking_changes(old, &retired).is_empty());
    assert_eq!(breaking_changes(old, &retired.replace("(u8)", "(u16)")).len(), 1);
    let with_hidden = format!("{old}hidden required acemq::Store::get");
    assert_eq!(breaking_changes(old, &with_hidden).len(), 1);
    assert!(breaking_changes(&with_hidden, &with_hidden).is_empty());
}
