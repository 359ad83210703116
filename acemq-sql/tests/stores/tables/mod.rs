//! Setting up and changing the tables of all stores while a service runs.

mod changes;
mod invalid_index;
mod search_path;

#[cfg(feature = "_mysql")]
#[path = "."]
mod mariadb {
    use crate::support::mariadb as database;

    #[path = "setup.rs"]
    mod setup;
}

#[path = "."]
mod postgres {
    use crate::support::postgres as database;

    #[expect(clippy::duplicate_mod, reason = "one suite, a database each")]
    #[path = "setup.rs"]
    mod setup;
}

#[path = "."]
mod sqlite {
    use crate::support::sqlite as database;

    #[expect(clippy::duplicate_mod, reason = "one suite, a database each")]
    #[path = "setup.rs"]
    mod setup;
}
