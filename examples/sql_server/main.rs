//! Runs the conformance suite on the SQL Server whose ADO.NET connection string is in `SQL_SERVER`.

mod client;

use anyhow::Context as _;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let server = std::env::var("SQL_SERVER").context("set SQL_SERVER to a connection string")?;
    let database = client::database(tiberius::Config::from_ado_string(&server)?);
    acemq::conformance::portable(&database).await?;
    println!("the portable stores pass the conformance suite on this server");
    Ok(())
}
