//! Starts of a pool that is large enough to keep a dead log.

use super::*;

const LOG: &str = "pool/extents.dead-log";
/// Far above the sequences of `churn`, and four for each segment.
const BLOBS: std::ops::Range<u64> = 1000..2200;

fn tiny_segments(world: &World) -> Env {
    let mut tuning = Tuning::default();
    tuning.index_entries = Some(1);
    world.env().with_tuning(tuning)
}

/// Opens the pool, compares it with the model, and deletes the blobs that are due. With `by_log` the
/// opening cannot read one of the segments.
fn life(world: &World, model: &mut Model, by_log: bool, is_due: fn(u64) -> bool) {
    world.power_cut();
    let (env, disk, mut own) = (tiny_segments(world), world.disk().clone(), model.clone());
    *model = world.run(async move {
        disk.fail_reads(by_log.then_some("0000000000000009.extent"));
        let (store, recovery) = open(&env).await;
        disk.fail_reads(None);
        assert!(!recovery.names_lost);
        check(&store, &own, 0).await;
        if own.is_empty() {
            own = fill(&env, &store, BLOBS).await;
        }
        delete(&env, &store, &mut own, is_due).await;
        store.flush().await.unwrap();
        settle(&env).await;
        store.close().await;
        env.disk().sync_directory(EXTENTS).await.unwrap();
        own
    });
}

#[test]
fn a_dead_log_that_is_stale_or_damaged_is_not_believed() {
    let (world, mut model) = (World::new(1), Model::new());
    life(&world, &mut model, false, |blob| blob % 40 == 0);
    life(&world, &mut model, false, |_| false);
    let stale = world.disk().content(LOG);
    life(&world, &mut model, true, |blob| blob % 40 == 5);
    life(&world, &mut model, true, |_| false);

    let env = world.env();
    world.run(async move {
        let file = env.disk().open(LOG, OpenMode::Existing).await.unwrap();
        file.resize(0).await.unwrap();
        file.write_at(0, vec![stale.into()]).await.unwrap();
        file.sync().await.unwrap();
    });
    life(&world, &mut model, false, |blob| blob % 40 == 10);
    world.disk().rot(LOG, 100, 1);
    life(&world, &mut model, false, |_| false);
    life(&world, &mut model, true, |_| false);
}

#[test]
fn crashes_at_any_call_bring_no_blob_back_through_the_dead_log() {
    let (world, mut model) = (World::new(2), Model::new());
    life(&world, &mut model, false, |_| false);
    let (mut random, shared) = (Random::from_seed(2), Arc::new(Mutex::new((model, None))));
    for _ in 0..16 {
        world.power_cut();
        world.disk().crash_in(wide(random.index(4000)));
        let (env, choices) = (tiny_segments(&world), Random::from_seed(random.bits()));
        world.run_or_crash(churn(env, choices, Arc::clone(&shared)));
    }
    assert!(!world.disk().content(LOG).is_empty());
}
