//! Test attributes for the suites that are compiled once per database.
//!
//! The same function is a plain test on SQLite and an ignored one on a server, which `#[ignore]`
//! cannot express. So each database's module exports one of these attributes as `test`. They take
//! the arguments of `#[tokio::test]`.

use proc_macro::TokenStream;

/// A test that is ignored because it needs PostgreSQL.
#[proc_macro_attribute]
pub fn postgres_test(arguments: TokenStream, function: TokenStream) -> TokenStream {
    needs("PostgreSQL", &arguments, function)
}

/// A test that is ignored because it needs MariaDB.
#[proc_macro_attribute]
pub fn mariadb_test(arguments: TokenStream, function: TokenStream) -> TokenStream {
    needs("MariaDB", &arguments, function)
}

/// A test that is ignored because it needs MySQL.
#[proc_macro_attribute]
pub fn mysql_test(arguments: TokenStream, function: TokenStream) -> TokenStream {
    needs("MySQL", &arguments, function)
}

/// No test on this database. The function is kept, so that its imports and helpers count as used.
#[proc_macro_attribute]
pub fn no_test(_: TokenStream, function: TokenStream) -> TokenStream {
    with_attributes("#[allow(dead_code)]", function)
}

fn needs(server: &str, arguments: &TokenStream, function: TokenStream) -> TokenStream {
    let mut attributes = format!("#[tokio::test({arguments})]");
    // A test that needs more than its database has its own reason.
    if !function.clone().into_iter().any(|token| token.to_string().starts_with("[ignore")) {
        attributes += &format!(r#"#[ignore = "needs {server}"]"#);
    }
    with_attributes(&attributes, function)
}

#[expect(clippy::expect_used, reason = "the compiler reports the panic at the attribute")]
fn with_attributes(attributes: &str, function: TokenStream) -> TokenStream {
    let mut item: TokenStream = attributes.parse().expect("valid attributes");
    item.extend(function);
    item
}
