//! The README and the manual as doctests. `build.rs` finds the pages.

#[cfg(doctest)]
include!(concat!(env!("OUT_DIR"), "/pages.rs"));

/// Includes a Rust block of a page, counting from 1: `block!("guide_outbox", 1)`.
#[macro_export]
macro_rules! block {
    ($page:literal, $number:literal) => {
        include!(concat!(env!("OUT_DIR"), "/", $page, "-", $number, ".rust"));
    };
}

/// Includes a program of `examples/recipes`, which the manual links to: `recipe!("debounce")`.
#[macro_export]
macro_rules! recipe {
    ($name:literal) => {
        include!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/recipes/", $name, ".rs"));
    };
}
