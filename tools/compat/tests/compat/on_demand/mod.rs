//! Tests that a script or a release step runs. No tier of `./test` includes them.

mod generate;
mod login_rollback;
mod partition_rollback;
mod relay_rollback;
mod rollback;
mod saga_rollback;
mod shop_rollback;
