//! Type erasure for store traits, whose `impl Future` methods make them unusable as `dyn`.

/// Declares a dyn-compatible version of a store trait, and implements it for every store.
///
/// List the store's async methods first, and then the others. Each async method returns a boxed
/// future with the lifetime `'a`, which its borrowed arguments must name.
macro_rules! erased_trait {
    (
        $visibility:vis trait $erased:ident for $store:ident {
            $(async fn $method:ident(&self $(, $argument:ident: $type:ty)*) -> $output:ty;)*
            $(fn $getter:ident(&self) -> $value:ty;)*
        }
    ) => {
        #[doc = concat!("[`", stringify!($store), "`] with boxed futures.")]
        $visibility trait $erased: Send + Sync {
            $(fn $method<'a>(&'a self $(, $argument: $type)*)
                -> $crate::util::BoxFuture<'a, $output>;)*
            $(fn $getter(&self) -> $value;)*
        }

        impl<S: $store> $erased for S {
            $(fn $method<'a>(&'a self $(, $argument: $type)*)
                -> $crate::util::BoxFuture<'a, $output>
            {
                Box::pin($store::$method(self $(, $argument)*))
            })*

            $(fn $getter(&self) -> $value {
                $store::$getter(self)
            })*
        }
    };
}

pub(crate) use erased_trait;
