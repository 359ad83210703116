//! Runs the order flow example. Start reading at `lib.rs`.

#[tokio::main]
async fn main() -> std::process::ExitCode {
    order_flow::run_from_command_line().await
}
