//! Extended attributes, preallocation and holes.

use super::*;

const BLOCK: u64 = 4096;

fn used_bytes(rig: &Rig) -> u64 {
    rig.fs().usage().unwrap().used_bytes
}

#[tokio::test(start_paused = true)]
async fn extended_attributes_are_durable_counted_and_removed_with_their_file() {
    let rig = Rig::new();
    let directory = rig.create(rig.root, "d", NewFile::Directory).await;
    let file = rig.file("f").await;
    let change = async |caller: &Caller, file, name: &str, change| {
        let fs = rig.fs();
        let changed = fs
            .change_xattr(caller, file, name.as_bytes(), &change)
            .await?;
        assert!(changed.after.change > changed.before.change);
        Ok(())
    };
    let set = |bytes| XattrChange::Set(vec![7; bytes].into());
    for file in [file, directory] {
        let create = || XattrChange::Create("1".into());
        let caller = request(file.inode);
        for (caller, name, wanted, result) in [
            (&caller, "a", create(), Ok(())),
            (&caller, "a", create(), Ok(())),
            (ROOT, "a", create(), Err(FileError::Exists)),
            (ROOT, "b", XattrChange::Remove, Err(FileError::NotFound)),
            (
                ROOT,
                "b",
                set(XATTR_BYTES_MAX + 1),
                Err(FileError::TooLarge),
            ),
            (ROOT, "b", set(XATTR_BYTES_MAX), Ok(())),
            (ROOT, "c", set(XATTR_BYTES_MAX), Err(FileError::NoSpace)),
            (&user(5), "a", set(1), Err(FileError::AccessDenied)),
        ] {
            assert_eq!(change(caller, file, name, wanted).await, result);
        }
    }
    rig.shares.snapshot(rig.id, "s");
    change(ROOT, file, "b", XattrChange::Remove).await.unwrap();
    rig.crash();
    let xattrs = rig.fs().xattrs(ROOT, file).await.unwrap();
    assert_eq!(xattrs, [("a".into(), "1".into())]);
    let mut old = rig.root;
    for name in [".snapshot", "s", "f"] {
        old = rig.find(old, name).await.unwrap();
    }
    assert_eq!(rig.fs().xattrs(ROOT, old).await.unwrap().len(), 2);
    assert!(used_bytes(&rig) > XATTR_BYTES_MAX as u64);
    rig.remove("f").await;
    rig.remove("d").await;
    assert_eq!(used_bytes(&rig), 0);
}

#[tokio::test(start_paused = true)]
async fn preallocated_space_is_not_written_and_takes_writes_in_a_full_share() {
    let rig = Rig::new();
    let (file, other, bytes) = (rig.file("f").await, rig.file("g").await, 5 << 30);
    rig.world(|world| world.capacity_bytes = bytes + 1024);
    let refused = rig.fs().allocate(ROOT, file, 0..bytes + BLOCK).await;
    assert_eq!((refused, used_bytes(&rig)), (Err(FileError::NoSpace), 1024));
    rig.fs().allocate(ROOT, file, 0..bytes).await.unwrap();
    let found = rig.stat(file).await;
    assert_eq!((found.size, found.used_bytes), (bytes, bytes));
    assert_eq!(rig.blocks_at_rest().await, 0);
    assert_eq!(rig.write(other, 0, b"x").await, Err(FileError::NoSpace));
    rig.write(file, bytes - 1, b"x").await.unwrap();
    assert_eq!(rig.read(file, bytes - 3).await, "\0\0x");
    rig.fs().deallocate(ROOT, file, 0..u64::MAX).await.unwrap();
    assert_eq!((rig.blocks_at_rest().await, used_bytes(&rig)), (0, 1024));
}

#[tokio::test(start_paused = true)]
async fn writes_holes_preallocation_and_truncation_agree_with_a_buffer() {
    const BYTES: u64 = 300 << 10;
    let at = |offset: u64| usize::try_from(offset).unwrap();
    for seed in 0..8 {
        let (rig, mut random) = (Rig::with(seed, 64 << 20), Random::from_seed(seed));
        let file = rig.file("f").await;
        let (mut bytes, mut has) = (Vec::new(), [false; (BYTES / BLOCK) as usize]);
        for step in 1..=60 {
            let start = random.below(BYTES);
            let range = start..start + 1 + random.below(BYTES - start) / (1 + random.below(9));
            let touched = at(start / BLOCK)..at(range.end.div_ceil(BLOCK));
            let old_size = bytes.len() as u64;
            match random.below(7) {
                kind @ 0..3 => {
                    bytes.resize(bytes.len().max(at(range.end)), 0);
                    has[touched].fill(true);
                    let part = &mut bytes[at(start)..at(range.end)];
                    if kind == 0 {
                        rig.fs().allocate(ROOT, file, range).await.unwrap();
                    } else {
                        part.fill(step);
                        rig.write(file, start, part).await.unwrap();
                    }
                }
                3..5 if start < old_size => {
                    bytes[at(start)..at(range.end.min(old_size))].fill(0);
                    let end = if range.end < old_size {
                        range.end
                    } else {
                        BYTES
                    };
                    (start.div_ceil(BLOCK)..end / BLOCK).for_each(|block| has[at(block)] = false);
                    rig.fs().deallocate(ROOT, file, range).await.unwrap();
                }
                5 => {
                    bytes.resize(at(start), 0);
                    has[at(start.div_ceil(BLOCK))..].fill(false);
                    rig.set(file, size(start)).await;
                }
                _ => rig.crash(),
            }
            let (fs, size) = (rig.fs(), bytes.len() as u64);
            let data = fs.read(ROOT, file, 0, IO_BYTES_MAX).await.unwrap();
            assert!(data.bytes == bytes, "seed {seed}, step {step}");
            let from = random.below(BYTES);
            let next = |wanted| (from..size).find(|byte| has[at(byte / BLOCK)] == wanted);
            let hole = next(false).or((from < size).then_some(size));
            assert_eq!(fs.seek(ROOT, file, from, Seek::Data).await, Ok(next(true)));
            assert_eq!(fs.seek(ROOT, file, from, Seek::Hole).await, Ok(hole));
        }
        rig.remove("f").await;
        assert_eq!(rig.blocks_at_rest().await, 0);
    }
}
