//! Brings a node's metadata into sorted runs, before anything opens it.
//!
//! Invariants: without room for every import nothing is changed; the first pool's superblock keeps builds without
//! sorted runs out before any state has that format, since such a build would not find the state and would give
//! its replica up.

use hedgerow_disk::Store;
use hedgerow_env::Env;
use hedgerow_pages::import::Import;
use hedgerow_protocol::LEVEL_SORTED_RUNS;

use crate::error::NodeError;

/// Imports the states of older releases in `directory`. `system` is the first pool.
pub(crate) async fn prepare(env: &Env, system: &Store, directory: &str) -> Result<(), NodeError> {
    let import = Import::plan(env, directory).await?;
    if system.superblock().content().feature_level < LEVEL_SORTED_RUNS.into() {
        system.raise_level(LEVEL_SORTED_RUNS).await?;
    }
    Ok(import.run().await?)
}

#[cfg(test)]
mod tests {
    use hedgerow_disk::StoreConfig;
    use hedgerow_disk::testing::{VerifiedWriter, World};
    use hedgerow_env::HaltReason;

    use super::*;

    #[test]
    fn the_pool_keeps_its_level_until_there_is_room_for_the_import() {
        let world = World::new(1);
        let (env, disk) = (world.env(), world.disk().clone());
        world.run(async move {
            let opened = Store::open(&env, "pool", StoreConfig::small()).await;
            let (system, _) = opened.unwrap();
            let level = || system.superblock().content().feature_level;
            let old = VerifiedWriter::new(&[]).store(&env, "pool/pages/g0-r1.state");
            old.await.unwrap();
            disk.limit(disk.used() + 4096);
            let refusal = prepare(&env, &system, "pool/pages").await.unwrap_err();
            let HaltReason::CannotServe(text) = refusal.halt_reason() else {
                panic!("{refusal}");
            };
            assert!(text.starts_with("pool/pages: not enough space"), "{text}");
            assert_eq!((level(), disk.paths("pool/pages/").len()), (0, 4));
            disk.limit(u64::MAX);
            prepare(&env, &system, "pool/pages").await.unwrap();
            assert_eq!(level(), u32::from(LEVEL_SORTED_RUNS));
            assert_eq!(disk.paths("pool/pages/"), ["pool/pages/g0-r1.state.runs"]);
        });
    }
}
