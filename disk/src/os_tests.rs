//! The real file system, in a folder of its own below the target folder.

use bytes::Bytes;
use tempfile::TempDir;

use super::*;

/// A temporary folder, and a path in it that does not exist yet.
pub(super) fn root() -> (TempDir, PathBuf) {
    let parent = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/tmp/disk");
    std::fs::create_dir_all(&parent).unwrap();
    let folder = tempfile::tempdir_in(parent).unwrap();
    let root = folder.path().join("root");
    (folder, root)
}

pub(super) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build().unwrap().block_on(future)
}

pub(super) fn open_with(root: &Path, io_uring: bool) -> OsDisk {
    let options = OsOptions {
        io_uring,
        direct_io: true,
        buffer_bytes: 4 << 20,
    };
    OsDisk::open_with(root, options).unwrap()
}

/// Makes two tests of each function that takes `io_uring: bool`.
macro_rules! on_both_backends {
    ($($test:ident),* $(,)?) => {
        mod with_io_uring {
            $(#[test] fn $test() { super::$test(true); })*
        }
        mod with_threads {
            $(#[test] fn $test() { super::$test(false); })*
        }
    };
}
pub(super) use on_both_backends;

on_both_backends!(
    files_behave_as_the_seam_says,
    blocking_files_fill_their_buffers_or_fail,
    paths_cannot_leave_the_root,
    a_root_has_one_owner_at_a_time,
    a_directory_that_is_not_there_yet_is_on_the_file_system_of_its_pool,
    a_directory_that_vanishes_is_not_created_again,
);

fn files_behave_as_the_seam_says(io_uring: bool) {
    let (_folder, root) = root();
    let disk = open_with(&root, io_uring);
    block_on(async {
        assert_eq!(disk.list("a/b").await.unwrap(), Vec::<String>::new());
        let missing = disk.open("a/b/file", OpenMode::Existing).await.err();
        assert_eq!(
            missing,
            Some(DiskError::NotFound {
                path: "a/b/file".to_owned()
            })
        );
        let file = disk.open("a/b/file", OpenMode::CreateNew).await.unwrap();
        let again = disk.open("a/b/file", OpenMode::CreateNew).await.err();
        assert!(matches!(again, Some(DiskError::AlreadyExists { .. })));
        let parts: Vec<Bytes> = (0..3000_u32)
            .map(|part| Bytes::copy_from_slice(&part.to_le_bytes()))
            .collect();
        file.write_at(8192, parts.clone()).await.unwrap();
        file.sync().await.unwrap();
        assert_eq!(file.length().await.unwrap(), 8192 + 12_000);
        assert_eq!(file.read_at(8192, 12_000).await.unwrap(), parts.concat());
        let Ok(durable) = file.write_durably(100, parts.clone()) else {
            panic!("Linux does both in one call");
        };
        durable.await.unwrap();
        assert_eq!(file.read_at(100, 12_000).await.unwrap(), parts.concat());
        assert_eq!(file.length().await.unwrap(), 8192 + 12_000);
        file.write_at(8192, parts.clone()).await.unwrap();
        assert_eq!(
            file.read_at(8192 + 11_990, 100).await.unwrap().len(),
            10,
            "the end"
        );
        file.resize(1 << 20).await.unwrap();
        assert_eq!(file.read_at(20_192, 1000).await.unwrap(), vec![0; 1000]);
        file.resize(100).await.unwrap();
        assert_eq!(file.length().await.unwrap(), 100);
        disk.rename("a/b/file", "a/b/other").await.unwrap();
        disk.sync_directory("a/b").await.unwrap();
        assert_eq!(disk.list("a/b").await.unwrap(), ["other"]);
        assert_eq!(disk.list("a").await.unwrap(), ["b"]);
        assert_eq!(
            disk.list("").await.unwrap(),
            ["a"],
            "the lock is not listed"
        );
        assert!(disk.free_bytes("a/b").await.unwrap() > 0);
        assert!(disk.free_bytes("not/there").await.unwrap() > 0);
        disk.remove("a/b/other").await.unwrap();
        assert!(matches!(
            disk.remove("a/b/other").await,
            Err(DiskError::NotFound { .. })
        ));
    });
}

fn blocking_files_fill_their_buffers_or_fail(io_uring: bool) {
    let (_folder, root) = root();
    let disk = open_with(&root, io_uring);
    let file = disk.open_blocking("pages", OpenMode::Create).unwrap();
    file.resize(4096).unwrap();
    file.write_at(4000, &[7; 96]).unwrap();
    file.sync().unwrap();
    let mut buffer = [0; 96];
    file.read_at(4000, &mut buffer).unwrap();
    assert_eq!(buffer, [7; 96]);
    assert!(file.read_at(4001, &mut buffer).is_err(), "past the end");
    assert_eq!(file.length().unwrap(), 4096);
}

fn paths_cannot_leave_the_root(io_uring: bool) {
    let (_folder, root) = root();
    let disk = open_with(&root, io_uring);
    std::os::unix::fs::symlink("/etc/hostname", root.join("link")).unwrap();
    block_on(async {
        for path in [
            "../x",
            "/etc/passwd",
            "a/../../x",
            "a//b",
            ".",
            "a\0b",
            ".lock",
        ] {
            let refused = disk.open(path, OpenMode::Create).await.err();
            assert!(
                matches!(refused, Some(DiskError::Device { .. })),
                "{path:?}: {refused:?}"
            );
            assert!(disk.remove(path).await.is_err(), "{path:?}");
            assert!(disk.rename("a", path).await.is_err(), "{path:?}");
        }
        assert!(
            disk.open("link", OpenMode::Existing).await.is_err(),
            "links are not followed"
        );
    });
}

#[test]
fn a_root_is_made_with_all_that_lacks_above_it() {
    let (_folder, root) = root();
    let below = root.join("a/b/c");
    create_root(&below).unwrap();
    create_root(&below).unwrap();
    assert!(below.is_dir());
    OsDisk::open(&root).unwrap();
    let below_a_file = root.join(LOCK_NAME).join("d");
    assert!(create_root(&below_a_file).is_err());
}

#[test]
fn the_name_of_a_new_root_is_synced_and_each_new_one_above_it() {
    let (_folder, root) = root();
    create_root(&root).unwrap();
    let below = root.join("a/b");
    let mut synced = Vec::new();
    let created = create_synced(&below, |parent| {
        assert!(below.is_dir(), "a name is synced once it is there");
        synced.push(parent.to_path_buf());
        Ok(())
    });
    created.unwrap();
    assert_eq!(synced, [root.clone(), root.join("a")]);
}

fn a_root_has_one_owner_at_a_time(io_uring: bool) {
    let (_folder, root) = root();
    let disk = open_with(&root, io_uring);
    let file = disk.open_blocking("file", OpenMode::Create).unwrap();
    assert!(matches!(
        OsDisk::open(&root).err(),
        Some(DiskError::Locked { .. })
    ));
    drop(disk);
    assert!(OsDisk::open(&root).is_err(), "a file of it is still open");
    drop(file);
    OsDisk::open(&root).unwrap();
}

/// A directory on another file system than [`root`].
fn elsewhere() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir_in("/dev/shm").unwrap();
    let path = folder.path().to_owned();
    (folder, path)
}

#[test]
fn a_directory_sync_reaches_upwards_once_and_not_beyond_its_file_system() {
    let ((_near, root), (_far, other)) = (root(), elsewhere());
    create_root(&root.join("near/journal")).unwrap();
    create_root(&other.join("journal")).unwrap();
    std::os::unix::fs::symlink(&other, root.join("far")).unwrap();
    let durable = DurableDirectories::default();
    let synced = |directory: &str| {
        let mut synced = Vec::new();
        let outcome = durable.sync(&root, &root.join(directory), |path| {
            synced.push(path.strip_prefix(&root).unwrap().display().to_string());
            Ok(())
        });
        outcome.unwrap();
        synced
    };
    assert_eq!(synced("near/journal"), ["near/journal", "near", ""]);
    assert_eq!(synced("near/journal"), ["near/journal"]);
    assert_eq!(synced("far/journal"), ["far/journal", "far"]);
}

fn a_directory_that_is_not_there_yet_is_on_the_file_system_of_its_pool(io_uring: bool) {
    let ((_near, root), (_far, other)) = (root(), elsewhere());
    let disk = open_with(&root, io_uring);
    std::os::unix::fs::symlink(&other, root.join("pool")).unwrap();
    block_on(async {
        let total = file_systems::space(&other).unwrap().total_bytes;
        assert_eq!(disk.total_bytes("pool/extents").await, Ok(Some(total)));
        assert!(disk.free_bytes("pool/extents").await.unwrap() <= total);
        let mount = disk.mount_point("pool/extents").await.unwrap().unwrap();
        assert!(other.canonicalize().unwrap().starts_with(&mount));
        assert_ne!(disk.mount_point("").await, Ok(Some(mount)));
        std::fs::remove_dir_all(&other).unwrap();
        let dangling = disk.mount_point("pool/extents").await;
        assert!(matches!(dangling, Err(DiskError::NotFound { .. })));
    });
}

fn a_directory_that_vanishes_is_not_created_again(io_uring: bool) {
    let (_folder, root) = root();
    let disk = open_with(&root, io_uring);
    block_on(async {
        disk.open("pool/extents/1", OpenMode::Create).await.unwrap();
        disk.sync_directory("pool/extents").await.unwrap();
        std::fs::remove_dir_all(root.join("pool")).unwrap();
        let refused = disk.open("pool/extents/2", OpenMode::Create).await.err();
        assert!(matches!(refused, Some(DiskError::NotFound { .. })));
    });
    assert!(!root.join("pool").exists());
}

#[test]
fn a_directory_is_created_again_once_it_is_forgotten() {
    let (_folder, root) = root();
    let disk = open_with(&root, false);
    block_on(async {
        let file = disk.open("pool/extents/1", OpenMode::Create).await.unwrap();
        disk.sync_directory("pool/extents").await.unwrap();
        std::fs::remove_dir_all(root.join("pool")).unwrap();
        disk.forget("pool");
        let refused = disk.open("pool/extents/2", OpenMode::Create).await;
        assert!(refused.is_err(), "a file of the former drive is still open");
        drop(file);
        disk.forget("pool");
        disk.open("pool/extents/2", OpenMode::Create).await.unwrap();
    });
}

#[test]
fn a_released_root_keeps_only_the_drive_with_a_call_in_flight() {
    let (_folder, root) = root();
    let former = open_with(&root, false);
    let _file = former.open_blocking("pool/file", OpenMode::Create).unwrap();
    let in_flight = block_on(former.shares.of("pool/file").turn());
    former.release();
    let next = open_with(&root, false);
    let refusal = next.open_blocking("pool/file", OpenMode::Existing).err();
    assert!(refusal.is_some_and(|it| it.to_string().contains("requests in flight")));
    drop(in_flight);
    former.release();
    next.open_blocking("pool/file", OpenMode::Existing).unwrap();
}

#[test]
fn a_refused_permission_names_the_usual_cure() {
    let refused = failure("a", "open", &io::Error::from_raw_os_error(libc::EACCES));
    assert!(refused.to_string().contains("`chown -R`"), "{refused}");
}

#[test]
fn emfile_and_enfile_are_no_failures_of_the_device() {
    for code in [libc::EMFILE, libc::ENFILE] {
        let error = failure("file", "open", &io::Error::from_raw_os_error(code));
        assert!(matches!(error, DiskError::NoDescriptors { .. }), "{error}");
    }
}
