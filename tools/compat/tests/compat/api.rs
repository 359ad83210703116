//! Compares the API of the last three releases, which includes that of the older ones, with `docs/api`.

use std::{collections::BTreeSet, fs, path::Path};

use crate::{FIFTH, FOURTH, SIXTH, released};

/// The prefix of items with `#[doc(hidden)]`.
const HIDDEN: &str = "hidden ";

/// Drops the modules from our own paths, since rustdoc lists an item where it is documented and not
/// everywhere it can be imported. `management` stays: its names repeat those of other modules.
fn normalize(line: &str) -> String {
    let is_module = |name: &str| {
        name != "management" && name.chars().all(|c| c.is_ascii_lowercase() || c == '_')
    };
    let mut normal = String::new();
    for part in line.split_inclusive("::") {
        let is_ours = normal.ends_with("acemq::") || normal.ends_with("acemq_sql::");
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

/// Puts the default in place of the stores' parameter `D`, which programs before 0.1.2 leave out.
fn with_default_source(line: &str) -> String {
    if !line.contains("acemq_sql::Sql") {
        return line.to_owned();
    }
    line.replace(", D: acemq_sql::TransactionSource<DB>", "")
        .replace("TransactionSource<DB>>::", "TransactionSource>::")
        .replace(
            "<D as acemq_sql::TransactionSource>::Transaction",
            "acemq_sql::HandlerTransaction<DB>",
        )
        .replace("<D as acemq_sql::TransactionSource>::Hold", "acemq_sql::TransactionHold<DB>")
        .replace("<DB, D>", "<DB>")
}

/// The compiler checks what `with_default_source` assumes.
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

/// Puts the default in place of the sagas' parameter `State`, which programs before 0.1.3 leave out.
fn with_default_state(line: &str) -> String {
    let generic = ["DurableSagaBuilder", "DurableStepBuilder", "StepContext", "TransactionalStep"];
    let mut line = line.to_owned();
    if !generic.iter().any(|name| line.contains(name)) {
        return line;
    }
    for bounds in [
        ": core::marker::Send + core::marker::Sync + 'static",
        ": core::marker::Send + core::marker::Sync",
        ": core::marker::Sync + core::marker::Send",
        "",
    ] {
        for before in [" where ", ", "] {
            line = line.replace(&format!("{before}State{bounds}"), "");
        }
    }
    line.replace("<State>", "")
}

/// The compiler checks what `with_default_state` assumes.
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
    let current = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/api");
    for file in ["acemq.txt", "acemq-sql.txt"] {
        let listing = fs::read_to_string(current.join(file)).unwrap();
        let with_state = listing.lines().map(with_default_state).collect::<Vec<_>>().join("\n");
        let with_both = with_state.lines().map(with_default_source).collect::<Vec<_>>().join("\n");
        for (release, new) in [(FOURTH, with_both), (FIFTH, with_state), (SIXTH, listing)] {
            let old = fs::read_to_string(released(release, "api").join(file)).unwrap();
            let changes = breaking_changes(&old, &new);
            assert!(changes.is_empty(), "{file} breaks {release}:\n{}", changes.join("\n"));
        }
    }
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
    assert!(breaking_changes(old, &old.replace("acemq::", "acemq::topic::store::")).is_empty());
}
