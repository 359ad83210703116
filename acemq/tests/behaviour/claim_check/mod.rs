//! Claim checks: the stores and the codec.

macro_rules! test_each_store {
    ($behaviour:ident) => {
        #[tokio::test]
        async fn in_memory() {
            $behaviour(Kept::new(acemq::claim_check::MemoryClaimCheckStore::new(), ())).await;
        }

        #[tokio::test]
        async fn in_files() {
            let folder = tempfile::tempdir().unwrap();
            let store =
                acemq::claim_check::FileClaimCheckStore::new(folder.path().join("shared/claims"));
            store.create_if_absent().await.unwrap();
            $behaviour(Kept::new(store, folder)).await;
        }
    };
}

mod files;
mod integrity;
mod messages;
mod mounts;
mod stores;
