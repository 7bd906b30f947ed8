//! HBlock on a real store over a disk that loses what was not synced.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_disk::testing::World;
use hedgerow_disk::{Store, StoreConfig};
use hedgerow_env::{Env, Generation, GroupId, NodeId, PlacementEpoch, StoreId, Tuning};
use hedgerow_protocol::{
    HBlockRefusal, HBlockReply, HBlockRequest, MemberState, NameState, PlacementMember, WriteTarget,
};

use crate::testing::{
    FakeNetwork, FakeShard, MembersHandle, ShardHandle, blob, container, name, refusal,
};
use crate::{BlobStore, ControlKey, DiskStore, HBlock, HBlockConfig, StoreFault};

async fn open(env: &Env) -> DiskStore {
    let opened = Store::open(env, "pool", StoreConfig::small()).await;
    let (store, mut recovery) = opened.unwrap();
    DiskStore::new(env, store, &mut recovery)
}

async fn start(env: &Env, shard: &Arc<FakeShard>) -> (HBlock, StoreId) {
    serve(env, shard, open(env).await).await
}

async fn serve(env: &Env, shard: &Arc<FakeShard>, store: DiskStore) -> (HBlock, StoreId) {
    let id = store.id();
    let members = MembersHandle(env.clone(), Arc::<FakeNetwork>::default());
    let shards = ShardHandle(env.clone(), Arc::clone(shard));
    let hblock = HBlock::with_ports(
        env.clone(),
        vec![Arc::new(store)],
        Arc::new(members),
        Arc::new(shards),
        HBlockConfig::default(),
    );
    (hblock.await.unwrap(), id)
}

async fn write(
    env: &Env,
    hblock: &HBlock,
    store: StoreId,
    sequence: u64,
    epoch: u64,
) -> HBlockReply {
    let (header, payload) = blob(sequence, 8);
    let member = PlacementMember {
        store,
        node: NodeId(1),
        state: MemberState::Active,
    };
    let request = HBlockRequest::Write {
        store,
        header,
        generation: Generation(1),
        epoch: PlacementEpoch(epoch),
        targets: vec![WriteTarget {
            member,
            address: String::new(),
        }],
        write_quorum: 1,
        domains: vec![],
    };
    let deadline = env.now() + Duration::from_secs(5);
    hblock.answer(request, payload, deadline).await.0
}

async fn read(env: &Env, hblock: &HBlock, store: StoreId, sequence: u64) -> (HBlockReply, Bytes) {
    let request = HBlockRequest::Read {
        store,
        name: name(sequence),
        units: vec![1, 2, 5],
    };
    let deadline = env.now() + Duration::from_secs(5);
    hblock.answer(request, Bytes::new(), deadline).await
}

#[test]
fn what_was_answered_survives_a_power_cut_at_any_operation() {
    for seed in 0..12 {
        let world = World::new(seed);
        let shard = Arc::<FakeShard>::default();
        let answered = Arc::new(std::sync::Mutex::new(Vec::new()));
        world.disk().crash_in(40 + seed * 11);
        let (env, told, at) = (world.env(), Arc::clone(&answered), Arc::clone(&shard));
        world.run_or_crash(async move {
            let (hblock, store) = start(&env, &at).await;
            for sequence in 1..=40 {
                let epoch = 1 + sequence / 10;
                let reply = write(&env, &hblock, store, sequence, epoch).await;
                assert!(matches!(reply, HBlockReply::Written { .. }), "{reply:?}");
                told.lock().unwrap().push((sequence, epoch));
            }
        });
        world.power_cut();
        let answered = answered.lock().unwrap().clone();
        let env = world.env();
        world.run(async move {
            let (hblock, store) = start(&env, &shard).await;
            for (sequence, _) in &answered {
                let (reply, bytes) = read(&env, &hblock, store, *sequence).await;
                let (header, payload) = blob(*sequence, 8);
                let units = [1, 2, 5].map(|unit: usize| header.units[unit]);
                assert_eq!(reply, HBlockReply::Units(units.to_vec()), "seed {seed}");
                assert_eq!(bytes[..1024], payload[512..1536]);
                assert_eq!(bytes[1024..], payload[2560..3072]);
            }
            if let Some((_, epoch)) = answered.last().filter(|(_, epoch)| *epoch > 1) {
                let stale = refusal(write(&env, &hblock, store, 99, epoch - 1).await);
                assert!(
                    matches!(stale, HBlockRefusal::StaleEpoch { .. }),
                    "seed {seed}"
                );
            }
        });
    }
}

#[test]
fn one_request_reads_from_many_blobs_and_says_which_it_cannot() {
    use hedgerow_protocol::BlobToRead;
    let world = World::new(1);
    let env = world.env();
    world.run(async move {
        let (hblock, store) = start(&env, &Arc::default()).await;
        for sequence in [1, 3] {
            write(&env, &hblock, store, sequence, 1).await;
        }
        let read_many = async |blobs: &[(u64, &[u16])]| {
            let blob = |(sequence, units): &(u64, &[u16])| {
                BlobToRead::new(name(*sequence), units.to_vec(), None)
            };
            let blobs = blobs.iter().map(blob).collect();
            let deadline = env.now() + Duration::from_secs(5);
            let request = HBlockRequest::ReadMany { store, blobs };
            hblock.answer(request, Bytes::new(), deadline).await
        };
        let (reply, bytes) = read_many(&[(1, &[0, 7]), (2, &[0]), (3, &[4])]).await;
        let ((first, one), (third, three)) = (blob(1, 8), blob(3, 8));
        let units = [vec![first.units[0], first.units[7]], vec![third.units[4]]].map(Some);
        let [first, third] = units;
        assert_eq!(reply, HBlockReply::UnitsOfMany(vec![first, None, third]));
        assert_eq!(
            bytes,
            [&one[..512], &one[3584..], &three[2048..2560]].concat()
        );
        for wrong in [
            &[][..],
            &[(1, &[][..])],
            &[(1, &[2, 2][..])],
            &[(1, &[0][..]); 257],
        ] {
            let refused = refusal(read_many(wrong).await.0);
            assert!(
                matches!(refused, HBlockRefusal::Malformed { .. }),
                "{refused}"
            );
        }
    });
}

#[test]
fn only_large_blobs_bypass_the_journal() {
    // The payload is made of this number. A small one also occurs in the journal's frame headers.
    const SEQUENCE: u64 = 0x5eed_b10b;
    for (threshold, is_direct) in [(4097, false), (4096, true)] {
        let world = World::new(1);
        let disk = world.disk().clone();
        let mut tuning = Tuning::default();
        tuning.direct_blob_bytes = Some(threshold);
        let env = world.env().with_tuning(tuning);
        world.run(async move {
            let (hblock, store) = start(&env, &Arc::default()).await;
            let reply = write(&env, &hblock, store, SEQUENCE, 1).await;
            assert!(matches!(reply, HBlockReply::Written { .. }), "{reply:?}");
            let (_, payload) = blob(SEQUENCE, 8);
            let holds_it = |directory| {
                let mut files = disk
                    .paths(directory)
                    .into_iter()
                    .map(|path| disk.content(&path));
                files.any(|file| file.windows(32).any(|bytes| *bytes == payload[512..544]))
            };
            let places = (holds_it("pool/extents"), holds_it("pool/journal"));
            assert_eq!(places, (is_direct, !is_direct), "from {threshold} bytes on");
            let (_, bytes) = read(&env, &hblock, store, SEQUENCE).await;
            assert_eq!(bytes[..1024], payload[512..1536]);
        });
    }
}

#[test]
fn a_small_read_gets_its_grain_alone_and_reads_no_other_the_second_time() {
    use hedgerow_protocol::{GrainMask, UnitEncoding};
    let world = World::new(1);
    let disk = world.disk().clone();
    let mut tuning = Tuning::default();
    tuning.direct_blob_bytes = Some(4096);
    let env = world.env().with_tuning(tuning);
    world.run(async move {
        let (mut header, payload) = blob(1, 32);
        header.units.truncate(1);
        let (unit, absent) = (&mut header.units[0], GrainMask::NONE);
        (unit.logical_bytes, unit.stored_bytes) = (16_384, 16_384);
        unit.encoding = UnitEncoding::Grains { absent };
        unit.digest = unit.digest_of(&payload);
        let (digest, pool) = (unit.digest, open(&env).await);
        pool.put_direct(
            hedgerow_disk::WriteClass::Client,
            header,
            payload.clone(),
            Vec::new(),
        )
        .await
        .unwrap();
        let (hblock, store) = serve(&env, &Arc::default(), pool).await;
        let read = async |grain: usize| {
            let (name, units) = (name(1), vec![0]);
            let request = HBlockRequest::Read { store, name, units };
            let hint = Bytes::copy_from_slice(&(1_u16 << grain).to_le_bytes());
            let deadline = env.now() + Duration::from_secs(5);
            let (HBlockReply::Units(records), bytes) = hblock.answer(request, hint, deadline).await
            else {
                panic!("the read is refused");
            };
            assert_eq!(bytes.len(), 4096 + 3 * 8);
            records[0].digest_of(&bytes) == digest
                && bytes[..4096] == payload[grain << 12..][..4096]
        };
        assert!(read(1).await);
        for path in disk.paths("pool/extents") {
            let file = disk.content(&path);
            if let Some(at) = file
                .windows(32)
                .position(|bytes| *bytes == payload[512..544])
            {
                disk.rot(&path, at as u64, 8);
            }
        }
        assert_eq!([read(0).await, read(3).await], [false, true]);
    });
}

#[test]
fn old_records_are_copied_forward_while_the_journal_goes_round() {
    let world = World::new(1);
    let env = world.env();
    let feed = ControlKey::Feed(GroupId(1));
    let busy = ControlKey::Container(container());
    world.run(async move {
        let store = open(&env).await;
        store
            .put_record(feed, Bytes::from_static(b"old"))
            .await
            .unwrap();
        // Twice the journal's 2 MiB: without copying forward it fills.
        for round in 0..1024_u32 {
            let mut value = vec![0; 4096];
            value[..4].copy_from_slice(&round.to_le_bytes());
            store.put_record(busy, Bytes::from(value)).await.unwrap();
        }
    });
    world.power_cut();
    let env = world.env();
    world.run(async move {
        let records = open(&env).await.records().await.unwrap();
        let keys: Vec<ControlKey> = records.iter().map(|(key, _)| *key).collect();
        assert_eq!(keys, vec![busy, feed]);
        assert_eq!(
            records[0].1[..4],
            1023_u32.to_le_bytes(),
            "the newest counts"
        );
        assert_eq!(records[1].1, Bytes::from_static(b"old"));
    });
}

#[test]
fn deleted_blobs_stay_deleted_and_rotten_ones_are_told_apart_from_missing_ones() {
    let world = World::new(2);
    let env = world.env();
    world.run(async move {
        let store = open(&env).await;
        for sequence in 1..=3 {
            let (header, payload) = blob(sequence, 8);
            store.put(header, payload).await.unwrap();
        }
        store.delete(vec![name(2), name(7)]).await.unwrap();
    });
    world.power_cut();
    let env = world.env();
    world.run(async move {
        let store = open(&env).await;
        assert_eq!(store.names(None, 10), vec![name(1), name(3)]);
        assert_eq!(store.names(Some(name(1)), 10), vec![name(3)]);
        assert_eq!(store.header(name(2)), Err(StoreFault::Missing));
        let (header, payload) = store.read_blob(name(3)).await.unwrap();
        assert_eq!((header, payload), blob(3, 8));
        let beyond = store.read_units(name(3), vec![8]).await;
        assert_eq!(beyond, Err(StoreFault::Missing));
    });
}

#[test]
fn an_unverified_read_returns_its_units_from_the_journal_and_from_an_extent() {
    let world = World::new(4);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let opened = Store::open(&env, "pool", StoreConfig::small()).await;
        let (pool, mut recovery) = opened.unwrap();
        let store = DiskStore::new(&env, pool.clone(), &mut recovery);
        let (header, payload) = blob(1, 64);
        store.put(header.clone(), payload.clone()).await.unwrap();
        let expected = Ok((header.units[40..42].to_vec(), payload.slice(20_480..21_504)));
        for _ in ["journal", "extent"] {
            let held = pool.held_blob(name(1)).await.unwrap();
            let part = held.read_unverified(20_480..21_504).await;
            assert_eq!(part, Some(payload.slice(20_480..21_504)));
            assert_eq!(held.read_unverified(32_000..33_000).await, None);
            let read = store.read_units_unverified(name(1), vec![40, 41]).await;
            assert_eq!(read, expected);
            pool.flush().await.unwrap();
        }
        // Damage beside the units shows that their chunk is neither read nor checked.
        let (path, at) = pool.payload_place(name(1)).unwrap();
        disk.rot(&path, at + 22_000, 1);
        let read = store.read_units_unverified(name(1), vec![40, 41]).await;
        assert_eq!(read, expected);
        let verified = store.read_units(name(1), vec![40, 41]).await;
        assert_eq!(verified, Err(StoreFault::Damaged));
        let absent = store.read_units_unverified(name(2), vec![0]).await;
        assert_eq!(absent, Err(StoreFault::Missing));
    });
}

#[test]
fn a_scrub_rewrites_a_control_record_that_has_rotted_beneath_the_page_cache() {
    const PLACEMENT: &[u8] = b"the only record of this container";
    let (world, key) = (World::new(5), ControlKey::Container(container()));
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let store = Arc::new(open(&env).await);
        let members = MembersHandle(env.clone(), Arc::<FakeNetwork>::default());
        let shards = ShardHandle(env.clone(), Arc::<FakeShard>::default());
        let stores: Vec<Arc<dyn BlobStore>> = vec![Arc::clone(&store) as _];
        let (members, shards, config) =
            (Arc::new(members), Arc::new(shards), HBlockConfig::default());
        let hblock = HBlock::with_ports(env.clone(), stores, members, shards, config).await;
        let hblock = hblock.unwrap();
        store.put_record(key, PLACEMENT.into()).await.unwrap();
        let path = disk.paths("pool/journal/").remove(0);
        let content = disk.content(&path);
        let at = content
            .windows(PLACEMENT.len())
            .position(|it| it == PLACEMENT);
        disk.rot_beneath_cache(&path, at.unwrap() as u64, 1);

        let action = hedgerow_protocol::ScrubAction::Start { nonce: 1 };
        let progress = || hblock.scrub(store.id(), action).unwrap();
        while !progress().finished {
            env.sleep(Duration::from_millis(100)).await;
        }
        assert_eq!((progress().damaged, progress().repaired), (1, 1));
    });
    world.power_cut();
    let env = world.env();
    world.run(async move {
        let store = open(&env).await;
        assert!(!store.has_lost_records());
        assert!(
            store
                .records()
                .await
                .unwrap()
                .contains(&(key, PLACEMENT.into()))
        );
    });
}

#[test]
fn a_failed_sync_stops_the_store_and_the_node_with_it() {
    let world = World::new(3);
    let (env, shard) = (world.env(), Arc::<FakeShard>::default());
    let faults = world.disk().clone();
    world.run(async move {
        let (hblock, store) = start(&env, &shard).await;
        shard.set_state(name(1), NameState::Live);
        faults.fail_syncs(Some("journal"));
        let reply = refusal(write(&env, &hblock, store, 1, 1).await);
        assert!(
            matches!(
                reply,
                HBlockRefusal::TooFew { .. } | HBlockRefusal::Stopped { .. }
            ),
            "{reply:?}"
        );
        env.sleep(Duration::from_millis(1)).await;
        let stopped = refusal(write(&env, &hblock, store, 2, 1).await);
        assert!(
            matches!(stopped, HBlockRefusal::Stopped { .. }),
            "{stopped:?}"
        );
    });
    let halted = world
        .events()
        .iter()
        .any(|event| event.contains("halt: disk failed"));
    assert!(halted, "the store is the system pool: {:?}", world.events());
}

/// Two pools of a node, each the only member of a write of its own.
#[test]
fn a_sync_that_fails_in_one_pool_is_success_in_the_other_alone() {
    for failing in 0..2 {
        let world = World::new(40);
        let disk = world.disk().clone();
        let env = world.env();
        world.run(async move {
            let shard = Arc::<FakeShard>::default();
            let mut pools: Vec<Arc<dyn BlobStore>> = Vec::new();
            let mut ids = Vec::new();
            for pool in 0..2 {
                let config = StoreConfig {
                    pool,
                    node: Some(NodeId(1)),
                    ..StoreConfig::small()
                };
                let opened = Store::open(&env, &format!("pool-{pool}"), config).await;
                let (store, mut recovery) = opened.unwrap();
                ids.push(store.id());
                pools.push(Arc::new(DiskStore::new(&env, store, &mut recovery)));
            }
            let members = MembersHandle(env.clone(), Arc::<FakeNetwork>::default());
            let shards = ShardHandle(env.clone(), shard);
            let config = HBlockConfig::default();
            let (members, shards) = (Arc::new(members), Arc::new(shards));
            let hblock = HBlock::with_ports(env.clone(), pools, members, shards, config)
                .await
                .unwrap();
            disk.fail_syncs(Some(&format!("pool-{failing}/")));
            for (pool, store) in ids.into_iter().enumerate() {
                let reply = write(&env, &hblock, store, 1, 1).await;
                let is_written = matches!(reply, HBlockReply::Written { .. });
                assert_eq!(is_written, pool != failing, "pool {pool}: {reply:?}");
                // A failed sync is never repeated: the pool is lost to this life.
                let again = write(&env, &hblock, store, 2, 1).await;
                let is_written = matches!(again, HBlockReply::Written { .. });
                assert_eq!(is_written, pool != failing, "pool {pool}: {again:?}");
            }
        });
    }
}
