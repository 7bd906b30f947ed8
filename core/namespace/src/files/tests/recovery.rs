//! Crashes, reverts, clones and lost leases.

use super::super::format::keys::ChunkId;
use super::super::format::rows::Row;
use super::*;

#[tokio::test(start_paused = true)]
async fn a_repeated_request_gets_its_first_result_from_a_later_holder() {
    let rig = Rig::new();
    let root = rig.root;
    let rename = async || (rig.fs().rename(&request(0), (root, b"a"), (root, b"b"))).await;
    rig.file("a").await;
    let first = rename().await.unwrap();
    let other = rig.file("a").await;
    assert_eq!(rename().await, Ok(first));
    rig.crash();

    // Another client fills the ring before this one is back.
    rig.world(|world| (world.check, world.random) = (None, None));
    for number in 1..4200 {
        let fs = rig.fs();
        (fs.set_attributes(&request(number), other, mode(0), None)
            .await)
            .unwrap();
    }
    assert_eq!(rename().await, Ok(first));
    assert_eq!(rig.find(root, "a").await, Ok(other));
    assert!(rig.world(|world| world.contents.rows.len()) < 4096 + 16);
}

#[tokio::test(start_paused = true)]
async fn stable_and_committed_writes_survive_and_the_verifier_tells_of_the_rest() {
    let rig = Rig::new();
    let file = rig.file("f").await;
    rig.write(file, 0, b"stable").await.unwrap();
    let verifier = rig.fs().verifier();
    rig.crash();
    let fs = rig.fs();
    assert_ne!(fs.verifier(), verifier);
    let written = fs.write(ROOT, file, 6, ", too".into(), Stability::Unstable);
    assert_eq!(written.await.unwrap().stability, Stability::Unstable);
    fs.commit(file).await.unwrap();
    rig.crash();
    assert_eq!(rig.read(file, 0).await, "stable, too");
}

#[tokio::test(start_paused = true)]
async fn an_overwrite_shows_in_the_times_after_a_crash() {
    let rig = Rig::new();
    let file = rig.file("f").await;
    rig.write(file, 0, b"a").await.unwrap();
    for _ in 0..3 {
        rig.write(file, 0, b"b").await.unwrap();
        let told = rig.write(file, 0, b"c").await.unwrap().after;
        rig.crash();
        let found = rig.stat(file).await;
        assert!(found.change > told.change && found.mtime > told.mtime);
    }
    let told = rig.write(file, 0, b"d").await.unwrap().after;
    let fs = rig.fs();
    fs.settle().await.unwrap();
    assert!(fs.is_lost() && fs.attributes(file).await.is_err());
    assert_eq!(rig.stat(file).await, told);
}

#[tokio::test(start_paused = true)]
async fn a_revert_reuses_no_handle() {
    let rig = Rig::new();
    rig.file("old").await;
    rig.shares.snapshot(rig.id, "s");
    let undone = rig.file("a").await;
    rig.crash();
    rig.world(|world| world.contents = world.snapshots[0].1.clone());
    assert_eq!(rig.file("b").await.inode, undone.inode);
    assert_eq!(rig.fs().attributes(undone).await, Err(FileError::Stale));
}

#[tokio::test(start_paused = true)]
async fn a_revert_makes_every_earlier_handle_reply_and_record_stale() {
    let rig = Rig::new();
    let (mut root, mut file) = (rig.root, rig.file("log").await);
    rig.write(file, 0, b"one").await.unwrap();
    let rename = async |root| (rig.fs().rename(&request(0), (root, b"log"), (root, b"f"))).await;
    rename(root).await.unwrap();
    (rig.fs().put_record(b"client", Some("1".into())).await).unwrap();
    let snapshot = rig.shares.snapshot(rig.id, "s");
    let snapshots = rig.find(root, ".snapshot").await.unwrap();
    let kept = rig.find(snapshots, "s").await.unwrap();

    for _ in 0..2 {
        rig.write(file, 3, b"two").await.unwrap();
        rig.shares.revert(rig.id, snapshot);
        let (fs, stale) = (rig.fs(), Some(FileError::Stale));
        assert_eq!(rig.write(file, 6, b"six").await.err(), stale);
        assert_eq!(fs.read(ROOT, file, 0, 9).await.err(), stale);
        assert_eq!(fs.commit(file).await.err(), stale);
        assert_eq!(rig.find(root, "f").await.err(), stale);
        assert_eq!(fs.attributes(snapshots).await.err(), stale);
        assert_eq!(rename(root).await.err(), stale);
        assert_eq!(fs.link(ROOT, file, fs.root(), b"l").await.err(), stale);
        assert_eq!(fs.records().await, Ok(vec![]));

        root = fs.root();
        assert_eq!(rename(root).await.err(), Some(FileError::NotFound));
        file = rig.find(root, "f").await.unwrap();
        rig.crash();
        assert_eq!(rig.read(file, 0).await, "one");
        assert_eq!(rig.find(root, "..").await, Ok(root));
        assert_eq!(rig.read(rig.find(kept, "f").await.unwrap(), 0).await, "one");
    }
}

#[tokio::test(start_paused = true)]
async fn records_last_but_a_clone_has_none_and_may_be_read_only() {
    let rig = Rig::new();
    let file = rig.file("f").await;
    rig.write(file, 0, b"data").await.unwrap();
    for (key, value) in [(b"b", Some("2")), (b"a", Some("1")), (b"b", None)] {
        rig.fs()
            .put_record(key, value.map(Bytes::from))
            .await
            .unwrap();
    }
    rig.crash();
    let records = vec![(Bytes::from("a"), Bytes::from("1"))];
    assert_eq!(rig.fs().records().await, Ok(records));

    for is_read_only in [false, true] {
        let (id, contents) = (
            rig.shares.create("c", TIB, vec![]),
            rig.world(|it| it.contents.clone()),
        );
        (rig.shares).with_world(id, |it| {
            (it.contents, it.is_read_only) = (contents, is_read_only)
        });
        let clone = rig.shares.attach(id).unwrap();
        assert_eq!(clone.records().await, Ok(vec![]));
        clone.put_record(b"own", Some("3".into())).await.unwrap();
        assert_eq!(clone.records().await.unwrap().len(), 1);
        assert_eq!(clone.attributes(file).await, Err(FileError::Stale));
        let own = FileHandle { share: id, ..file };
        assert_eq!(clone.read(ROOT, own, 0, 9).await.unwrap().bytes, "data");
        let truncated = clone.set_attributes(ROOT, own, size(0), None).await;
        assert_eq!(truncated.err(), is_read_only.then_some(FileError::ReadOnly));
    }
}

#[tokio::test(start_paused = true)]
async fn the_cache_answers_nothing_without_the_lease() {
    let rig = Rig::new();
    let file = rig.file("f").await;
    rig.world(|world| world.lacks_lease = true);
    let found = rig.fs().attributes(file).await;
    assert!(matches!(found, Err(FileError::Unavailable(_))));
}

#[tokio::test(start_paused = true)]
async fn the_audit_finds_each_missing_row_and_a_shared_range() {
    let rig = Rig::new();
    let (one, other) = (rig.file("one").await, rig.file("other").await);
    rig.write(one, 0, b"1").await.unwrap();
    rig.write(other, 0, b"2").await.unwrap();
    rig.blocks_at_rest().await;
    let rows = rig.world(|world| world.contents.rows.clone());
    let is_sound = |change: &dyn Fn(&mut std::collections::BTreeMap<Bytes, Bytes>)| {
        let mut rows = rows.clone();
        change(&mut rows);
        audit(&rows.into_iter().collect::<Vec<_>>())
            .problems
            .is_empty()
    };
    for key in rows.keys() {
        assert!(!is_sound(&|rows| drop(rows.remove(key))), "{key:?}");
    }
    let chunk = |file: FileHandle| Key::Chunk(ChunkId::at(file.inode, 0)).encode();
    assert!(!is_sound(&|it| drop(
        it.insert(chunk(one), rows[&chunk(other)].clone())
    )));

    // A row that cannot be read fails its own requests only.
    let (key, wrong) = (
        Key::Inode(one.inode).encode(),
        hedgerow_protocol::encode(&Row::Open),
    );
    rig.world(|world| world.contents.rows.insert(key, wrong));
    rig.crash();
    assert!(matches!(
        rig.fs().attributes(one).await,
        Err(FileError::Damaged(_))
    ));
    assert_eq!(rig.read(other, 0).await, "2");
}
