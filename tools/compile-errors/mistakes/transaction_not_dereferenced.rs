async fn bill(_: Message<OrderPlaced>, tx: &mut PostgresTx) -> anyhow::Result<()> {
    sqlx::query("DELETE FROM carts").execute(&mut *tx).await?;
    Ok(())
}
