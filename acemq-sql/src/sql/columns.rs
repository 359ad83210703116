//! The result columns of a query, from one list that builds the statement and reads its rows.
//!
//! Rows cannot be read by label: a driver's rows have none, and a lookup would cost a hash per
//! column on the relay's path.

/// Declares a list of result columns.
///
/// `List { id: "…", size: "…" }` displays the expressions in the declared order, and `List::size` is
/// that column's position in a row. A list that starts with `..base: Other` continues `Other`, whose
/// positions also apply to its rows.
macro_rules! columns {
    ($(#[$doc:meta])* $list:ident { $(..$base:ident: $other:ident,)? $($column:ident),+ $(,)? }) => {
        $(#[$doc])*
        pub(crate) struct $list<'a> {
            $(pub(crate) $base: &'a str,)?
            $(pub(crate) $column: &'a str),+
        }

        const _: () = {
            use $crate::sql::columns::Columns;

            const FIRST: usize = 0 $(+ $other::COUNT)?;

            #[expect(non_camel_case_types, reason = "named like the fields")]
            enum Position {
                $($column),+
            }

            #[expect(non_upper_case_globals, reason = "named like the fields")]
            impl $list<'_> {
                $(pub(crate) const $column: usize = FIRST + Position::$column as usize;)+
            }

            impl Columns for $list<'_> {
                const COUNT: usize = FIRST + [$(Position::$column),+].len();
            }

            impl std::fmt::Display for $list<'_> {
                fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                    f.write_str(&[$(self.$base,)? $(self.$column),+].join(", "))
                }
            }
        };
    };
}

pub(crate) use columns;

/// A list that another can continue.
pub(crate) trait Columns {
    const COUNT: usize;
}
