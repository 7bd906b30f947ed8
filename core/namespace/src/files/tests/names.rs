//! Directories, links, renames and snapshots.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::*;

#[tokio::test(start_paused = true)]
async fn names_are_bytes_and_bad_ones_are_refused() {
    let rig = Rig::new();
    let (fs, root) = (rig.fs(), rig.root);
    let create = async |name: &[u8]| fs.create(ROOT, root, name, GUARDED, NOTHING).await;
    create(&[0xff; 255]).await.unwrap();
    let listing = fs.list(ROOT, root, 0, 10, false).await.unwrap();
    assert_eq!(listing.entries[0].name, [0xff; 255][..]);
    assert_eq!(create(&[0xff; 255]).await, Err(FileError::Exists));
    assert_eq!(create(&[0xff; 256]).await, Err(FileError::NameTooLong));
    assert_eq!(create(b".snapshot").await, Err(FileError::Exists));
    for name in ["", ".", "..", "a/b", "a\0"] {
        assert_eq!(create(name.as_bytes()).await, Err(FileError::BadName));
    }
    let link = rig
        .create(root, "l", NewFile::Symlink(b"\xfe/x"[..].into()))
        .await;
    assert_eq!(fs.read_link(link).await.unwrap().0, b"\xfe/x"[..]);
    let device = rig.create(root, "b", NewFile::Block(8, 1)).await;
    assert_eq!(rig.stat(device).await.device, (8, 1));
    assert_eq!(
        rig.write(device, 0, b"x").await,
        Err(FileError::WrongKind(FileKind::Block))
    );
    let keys = rig.world(|world| world.contents.rows.keys().cloned().collect::<Vec<_>>());
    assert!(keys.iter().all(|key| key.len() <= 17), "no key has a name");
}

#[tokio::test(start_paused = true)]
async fn a_rename_replaces_only_its_like_and_makes_no_cycle() {
    let rig = Rig::new();
    let (fs, root) = (rig.fs(), rig.root);
    let outer = rig.create(root, "outer", NewFile::Directory).await;
    let inner = rig.create(outer, "inner", NewFile::Directory).await;
    let empty = rig.create(root, "empty", NewFile::Directory).await;
    let file = rig.file("file").await;
    fs.link(ROOT, file, root, b"same").await.unwrap();
    let rename = async |from: &str, directory, to: &str| {
        let (from, to) = ((root, from.as_bytes()), (directory, to.as_bytes()));
        fs.rename(ROOT, from, to).await.map(drop)
    };
    assert!(matches!(
        rename("outer", inner, "x").await,
        Err(FileError::Invalid(_))
    ));
    assert_eq!(
        rename("file", root, "empty").await,
        Err(FileError::IsDirectory)
    );
    assert_eq!(
        rename("empty", root, "file").await,
        Err(FileError::NotDirectory)
    );
    assert_eq!(
        rename("empty", root, "outer").await,
        Err(FileError::NotEmpty)
    );
    assert_eq!(rename("file", root, "same").await, Ok(()));
    assert_eq!(rig.stat(file).await.links, 2);

    rename("empty", outer, "inner").await.unwrap();
    assert_eq!(fs.attributes(inner).await, Err(FileError::Stale));
    assert_eq!(rig.find(empty, "..").await, Ok(outer));
    assert_eq!(rig.find(root, "..").await, Ok(root));
    assert_eq!(
        (rig.stat(root).await.links, rig.stat(outer).await.links),
        (3, 3)
    );
}

#[tokio::test(start_paused = true)]
async fn creation_modes_differ_when_the_name_exists() {
    let rig = Rig::new();
    let fs = rig.fs();
    let create = async |how, set| {
        fs.create(ROOT, rig.root, b"f", NewFile::Regular(how), set)
            .await
    };
    let first = create(CreateMode::Exclusive([1; 8]), NOTHING)
        .await
        .unwrap();
    let again = create(CreateMode::Exclusive([1; 8]), NOTHING)
        .await
        .unwrap();
    assert_eq!((again.file, again.is_new), (first.file, true));
    assert_eq!(
        create(CreateMode::Exclusive([2; 8]), NOTHING).await,
        Err(FileError::Exists)
    );
    rig.write(first.file.handle, 0, b"data").await.unwrap();
    assert_eq!(
        create(CreateMode::Exclusive([1; 8]), NOTHING).await,
        Err(FileError::Exists)
    );

    let found = create(CreateMode::Unchecked, mode(0)).await.unwrap();
    assert_eq!(
        (found.is_new, found.file.size, found.file.mode),
        (false, 4, 0o600)
    );
    let emptied = create(CreateMode::Unchecked, size(0)).await.unwrap();
    assert_eq!((emptied.file.size, emptied.directory), (0, found.directory));
}

#[tokio::test(start_paused = true)]
async fn a_listing_has_each_lasting_name_once_while_others_come_and_go() {
    let rig = Rig::new();
    for number in 0..30 {
        rig.file(&format!("lasting{number}")).await;
        rig.file(&format!("old{number}")).await;
    }
    let (mut seen, mut after) = (BTreeSet::new(), 0);
    for round in 0.. {
        let listing = rig.fs().list(ROOT, rig.root, after, 5, true).await.unwrap();
        for entry in listing.entries {
            assert!(entry.cookie > after.max(15) && entry.cookie < 1 << 63);
            assert_eq!(entry.attributes.unwrap().handle, entry.handle);
            assert!(seen.insert(entry.name));
            after = entry.cookie;
        }
        if listing.is_end {
            break;
        }
        rig.remove(&format!("old{round}")).await;
        rig.file(&format!("new{round}")).await;
        rig.crash();
    }
    assert_eq!(
        seen.iter()
            .filter(|name| name.starts_with(b"lasting"))
            .count(),
        30
    );
}

#[tokio::test(start_paused = true)]
async fn concurrent_creations_share_transactions_and_their_attributes_form_a_chain() {
    let rig = Rig::with(1, 16 << 10);
    rig.world(|world| world.check = None);
    let fs = rig.fs();
    let client = async |client: u64| {
        let mut changes = Vec::new();
        for number in client * 20..client * 20 + 20 {
            let (caller, name) = (request(number), number.to_string());
            let created = fs.create(&caller, rig.root, name.as_bytes(), GUARDED, NOTHING);
            changes.push(created.await.unwrap().directory);
        }
        changes
    };
    let mut changes = join_all((0..16).map(client)).await.concat();
    changes.sort_by_key(|change| change.after.change);
    assert!(
        changes
            .windows(2)
            .all(|pair| pair[0].after == pair[1].before)
    );
    let counters = fs.counters();
    assert!(counters.transactions < 320 / 4, "{counters:?}");
    assert!(counters.cache_bytes <= 16 << 10, "{counters:?}");

    // A cold look-up reads the name and then the inode, however large the directory is.
    rig.blocks_at_rest().await;
    rig.crash();
    rig.find(rig.root, "77").await.unwrap();
    assert_eq!(rig.fs().counters().cache_misses, 2);
}

#[tokio::test(start_paused = true)]
async fn only_a_directory_whose_names_are_all_cached_needs_no_look_up() {
    let rig = Rig::new();
    let directory = rig.create(rig.root, "new", NewFile::Directory).await;
    let misses = rig.fs().counters().cache_misses;
    for name in ["a", "b", "c"] {
        rig.create(directory, name, GUARDED).await;
    }
    assert_eq!(rig.find(directory, "d").await, Err(FileError::NotFound));
    assert_eq!(rig.fs().counters().cache_misses, misses);

    rig.blocks_at_rest().await;
    rig.crash();
    for name in ["a", "b", "c"] {
        rig.find(directory, name).await.unwrap();
    }
    let misses = rig.fs().counters().cache_misses;
    assert_eq!(rig.find(directory, "e").await, Err(FileError::NotFound));
    assert_eq!(rig.fs().counters().cache_misses, misses);
}

/// The disk audits the share after each transaction.
#[tokio::test(start_paused = true)]
async fn transactions_overlap_and_still_apply_in_order() {
    let rig = Rig::new();
    rig.file("first").await;
    rig.world(|world| world.delay_ms = 40);
    let create = async |number: u64| {
        rig.env.sleep(Duration::from_millis(3 * number)).await;
        rig.file(&number.to_string()).await
    };
    let files = join_all((0..60).map(create)).await;
    assert!(rig.world(|world| world.transactions.1) >= 4);
    rig.crash();
    for (number, file) in files.into_iter().enumerate() {
        assert_eq!(rig.find(rig.root, &number.to_string()).await, Ok(file));
    }
}

#[tokio::test(start_paused = true)]
async fn one_transaction_that_overtakes_does_not_make_all_later_ones_fail() {
    let rig = Rig::new();
    rig.file("first").await;
    rig.world(|world| world.delay_ms = 10);
    let create = async |number: u64| {
        rig.env.sleep(Duration::from_millis(number)).await;
        rig.file(&number.to_string()).await
    };
    join_all((0..1000).map(create)).await;
    let refusals = rig.world(|world| world.refusals);
    assert!((1..=60).contains(&refusals), "{refusals}");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_browsed_read_only_until_it_is_deleted() {
    let rig = Rig::new();
    let (fs, root) = (rig.fs(), rig.root);
    let file = rig.file("f").await;
    rig.write(file, 0, b"then").await.unwrap();
    let snapshots = rig.find(root, ".snapshot").await.unwrap();
    let without = rig.stat(snapshots).await;
    rig.shares.snapshot(rig.id, "monday");
    rig.write(file, 0, b"later").await.unwrap();
    rig.remove("f").await;
    assert_eq!(rig.blocks_at_rest().await, 0);
    assert_eq!(fs.list(ROOT, root, 0, 9, true).await.unwrap().entries, []);

    let listing = fs.list(ROOT, snapshots, 0, 9, true).await.unwrap();
    let monday = rig.find(snapshots, "monday").await.unwrap();
    assert_eq!((listing.entries[0].handle, listing.is_end), (monday, true));
    assert_ne!(listing.directory.change, without.change);
    assert_ne!(monday.fsid(), root.fsid());
    assert_eq!(rig.find(monday, "..").await, Ok(snapshots));
    let old = rig.find(monday, "f").await.unwrap();
    assert_eq!(rig.read(old, 0).await, "then");
    assert!(!fs.access(ROOT, old).await.unwrap().write);
    assert_eq!(rig.write(old, 0, b"x").await, Err(FileError::ReadOnly));
    assert_eq!(
        fs.link(ROOT, old, root, b"f").await,
        Err(FileError::CrossDevice)
    );

    rig.world(|world| world.snapshots.clear());
    assert_eq!(fs.attributes(old).await, Err(FileError::Stale));
    assert_eq!(
        rig.find(snapshots, "monday").await,
        Err(FileError::NotFound)
    );
}

#[test]
fn the_narrowest_export_that_covers_a_client_applies() {
    let narrow = Export {
        network: "10.1.0.0".parse().unwrap(),
        prefix_bits: 16,
        ..Export::EVERYONE
    };
    let share = Share {
        id: VirtualDiskId(1),
        name: "s".into(),
        exports: vec![Export::EVERYONE, narrow],
        tls: Default::default(),
        is_limited: false,
    };
    let export = |client: &str| share.export_for(client.parse().unwrap()).copied();
    assert_eq!(export("::ffff:10.1.2.3"), Some(narrow));
    assert_eq!(export("10.2.0.1"), Some(Export::EVERYONE));
    assert_eq!(export("fd00::1"), Some(Export::EVERYONE));
}
