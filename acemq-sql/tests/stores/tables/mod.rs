//! Setting up and changing the tables of all stores while a service runs.

#[cfg(feature = "_postgres")]
mod changes;
#[cfg(feature = "_postgres")]
mod invalid_index;
#[cfg(feature = "_postgres")]
mod search_path;

#[cfg(feature = "_mysql")]
#[path = "."]
mod mariadb {
    use crate::support::mariadb as database;

    #[path = "missing.rs"]
    mod missing;
    #[path = "setup.rs"]
    mod setup;
    #[path = "suite.rs"]
    mod suite;
}

#[cfg(feature = "_postgres")]
#[path = "."]
mod postgres {
    use crate::support::postgres as database;

    #[path = "missing.rs"]
    mod missing;
    #[path = "missing_index.rs"]
    mod missing_index;
    #[path = "setup.rs"]
    mod setup;
    #[path = "suite.rs"]
    mod suite;
}

#[path = "."]
mod sqlite {
    use crate::support::sqlite as database;

    #[path = "missing.rs"]
    mod missing;
    #[path = "missing_index.rs"]
    mod missing_index;
    #[path = "setup.rs"]
    mod setup;
    #[path = "suite.rs"]
    mod suite;
}
