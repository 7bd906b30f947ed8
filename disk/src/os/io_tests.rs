//! Reads, writes and syncs on both backends: direct files, dropped futures, errors of the kernel, a
//! device that hangs, and seccomp filters.

use std::io::Write as _;
use std::os::fd::{AsRawFd, OwnedFd};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;

use super::tests::{block_on, on_both_backends, open_with, root};
use super::*;

const BLOCK: usize = hedgerow_env::DIRECT_ALIGNMENT;

on_both_backends!(
    a_direct_file_takes_any_buffers_and_any_read,
    a_read_gets_what_the_page_cache_lacks,
    more_calls_than_a_ring_holds_all_complete,
    dropped_calls_keep_their_buffers_and_then_free_the_root,
    errors_of_the_kernel_reach_the_caller,
);

fn pattern(seed: usize, length: usize) -> Bytes {
    let byte = |index: usize| u8::try_from((seed + index) % 251).unwrap();
    (0..length).map(byte).collect()
}

async fn write_durably(file: &dyn File, offset: usize, parts: Vec<Bytes>) -> Result<(), DiskError> {
    file.write_durably(offset as u64, parts).ok().unwrap().await
}

/// `descriptor` as a file of the directory `path` lies in.
fn adopt(disk: &OsDisk, path: &str, descriptor: impl Into<OwnedFd>) -> Arc<dyn File> {
    let file = std::fs::File::from(descriptor.into());
    let place = (disk.devices.of(path, &file).unwrap(), disk.shares.of(path));
    Arc::new(OsFile::new(file, path.to_owned(), place, Caching::Cached))
}

/// Writes and reads back in every way.
async fn check_round_trip(disk: &OsDisk, pool: &str) {
    let cached = disk.open(&format!("{pool}/cached"), OpenMode::Create).await;
    let direct = disk
        .open_direct(&format!("{pool}/direct"), OpenMode::Create)
        .await;
    for file in [cached.unwrap(), direct.unwrap()] {
        let data = pattern(1, 2 * BLOCK);
        file.write_at(0, vec![data.slice(..BLOCK)]).await.unwrap();
        file.sync().await.unwrap();
        write_durably(&*file, BLOCK, vec![data.slice(BLOCK..)])
            .await
            .unwrap();
        assert_eq!(file.read_at(0, 3 * BLOCK).await.unwrap(), data);
    }
}

fn a_direct_file_takes_any_buffers_and_any_read(io_uring: bool) {
    for direct_io in [true, false] {
        let (_folder, root) = root();
        let options = OsOptions {
            io_uring,
            direct_io,
            buffer_bytes: 1 << 20,
        };
        let disk = OsDisk::open_with(&root, options).unwrap();
        block_on(async {
            let file = disk.open_direct("a/b", OpenMode::CreateNew).await.unwrap();
            let data = pattern(0, 40 * BLOCK);
            let parts = vec![data.slice(..7), Bytes::new(), data.slice(7..)];
            write_durably(&*file, 0, parts).await.unwrap();
            for (offset, length) in [(512, BLOCK), (0, 512)] {
                let refused = file.write_at(offset, vec![pattern(9, length)]).await;
                assert!(refused.unwrap_err().to_string().contains("not aligned"));
            }
            let end = data.len() - 100;
            file.resize(end as u64).await.unwrap();
            for offset in [0, 1, BLOCK - 1, BLOCK, end - 1, end, end + 1, end + BLOCK] {
                for length in [0, 1, 2, BLOCK, 50 * BLOCK] {
                    let read = file.read_at(offset as u64, length).await.unwrap();
                    let expected = &data[offset.min(end)..end.min(offset + length)];
                    assert!(read == expected, "{length} bytes at {offset}");
                }
            }
            assert!(file.read_at(u64::MAX, 1).await.is_err());
        });
    }
}

#[test]
fn a_direct_file_stays_direct_and_each_pool_has_its_ring() {
    let (_folder, root) = root();
    let disk = open_with(&root, true);
    block_on(async {
        let file = disk.opener("a/b", OpenMode::Create, Caching::Direct)(&root.join("a/b"));
        let file = file.unwrap();
        let was_direct = file.0.is_direct();
        write_durably(&file, 0, vec![pattern(0, 1), pattern(1, BLOCK - 1)])
            .await
            .unwrap();
        assert_eq!(File::read_at(&file, 5, 9).await.unwrap(), pattern(5, 9));
        assert_eq!(file.0.is_direct(), was_direct, "nothing was misaligned");
        check_round_trip(&disk, "b").await;
        let rings = if ring::probe().is_ok() { 2 } else { 0 };
        assert_eq!(disk.devices.ring_requests().len(), rings);
        assert!(disk.devices.ring_requests().iter().all(|count| *count > 0));
    });
}

fn a_read_gets_what_the_page_cache_lacks(io_uring: bool) {
    let (_folder, root) = root();
    let disk = open_with(&root, io_uring);
    block_on(async {
        let data = pattern(3, 3 << 20);
        let cached = disk.open("a/b", OpenMode::Create).await.unwrap();
        let direct = disk.open_direct("a/b", OpenMode::Existing).await.unwrap();
        write_durably(&*cached, 0, vec![data.slice(..BLOCK)])
            .await
            .unwrap();
        write_durably(&*direct, BLOCK, vec![data.slice(BLOCK..)])
            .await
            .unwrap();
        assert!(cached.read_at(9, 1 << 20).await.unwrap() == data.slice(9..9 + (1 << 20)));
        assert!(cached.read_at(0, 4 << 20).await.unwrap() == data);
    });
}

fn more_calls_than_a_ring_holds_all_complete(io_uring: bool) {
    let (_folder, root) = root();
    let disk = open_with(&root, io_uring);
    block_on(async {
        let mut files = Vec::new();
        for directory in 0..4 {
            let path = format!("pool/{directory}/file");
            files.push(disk.open(&path, OpenMode::Create).await.unwrap());
        }
        let calls = (0..400).map(async |number| {
            let (file, offset) = (&files[number % 4], number * 100);
            let data = pattern(number, 100);
            file.write_at(offset as u64, vec![data.clone()])
                .await
                .unwrap();
            assert_eq!(file.read_at(offset as u64, 100).await.unwrap(), data);
        });
        tokio::task::coop::unconstrained(join_all(calls)).await;
    });
}

fn dropped_calls_keep_their_buffers_and_then_free_the_root(io_uring: bool) {
    let (_folder, root) = root();
    let disk = open_with(&root, io_uring);
    block_on(async {
        let file = disk.open_direct("a/b", OpenMode::Create).await.unwrap();
        let length = 32 * BLOCK;
        for number in 0..8 {
            // The next write would get this one's pooled buffer if it were let go too early.
            let write = file.write_at((number * length) as u64, vec![pattern(number, length)]);
            drop(write.now_or_never());
            drop(file.read_at(0, length).now_or_never());
        }
        drop((file, disk));
        let path = root.clone();
        let reopen = move || (0..10).find_map(|_| OsDisk::open(&path).ok());
        let disk = tokio::task::spawn_blocking(reopen).await.unwrap().unwrap();
        let file = disk.open("a/b", OpenMode::Existing).await.unwrap();
        for number in 0..8 {
            let read = file.read_at((number * length) as u64, length).await;
            assert!(read.unwrap() == pattern(number, length), "write {number}");
        }
    });
}

fn errors_of_the_kernel_reach_the_caller(io_uring: bool) {
    let (_folder, root) = root();
    let disk = open_with(&root, io_uring);
    block_on(async {
        disk.open("a/b", OpenMode::Create).await.unwrap();
        let read_only = OpenOptions::new().read(true).open(root.join("a/b"));
        let file = adopt(&disk, "a/b", read_only.unwrap());
        let failed = write_durably(&*file, 0, vec![pattern(0, 9)]).await;
        assert!(matches!(failed, Err(DiskError::Device { .. })));
        // A pipe cannot be synced. Through a ring it takes the write, so the linked sync alone fails.
        let (_reader, writer) = io::pipe().unwrap();
        let file = adopt(&disk, "a/pipe", writer);
        assert!(file.sync().await.is_err());
        assert!(write_durably(&*file, 0, vec![pattern(0, 9)]).await.is_err());
    });
}

/// A silent pipe stands for the device; only a ring reads a pipe at an offset.
#[test]
fn a_hung_device_holds_up_neither_the_runtime_nor_another_pool() {
    let (_folder, root) = root();
    let disk = open_with(&root, true);
    if *disk.backend() == Backend::IoUring {
        block_on(async {
            let (reader, mut writer) = io::pipe().unwrap();
            let hung = adopt(&disk, "hung/pipe", reader);
            let mut reads: Vec<_> = (0..40).map(|_| hung.read_at(0, 1)).collect();
            assert!(reads.iter_mut().all(|read| read.now_or_never().is_none()));
            tokio::time::sleep(crate::thread_shares::STALL_TIME * 2).await;
            assert!(disk.shares.of("hung/pipe").is_stalled());
            check_round_trip(&disk, "healthy").await;
            writer.write_all(&[7; 40]).unwrap();
            for read in reads {
                assert_eq!(read.await.unwrap(), [7][..]);
            }
        });
    }
}

/// The thread pool cannot write to a pipe at an offset, so its error shows where the write went.
#[test]
fn a_write_that_waits_in_a_ring_moves_to_the_thread_pool() {
    let (_folder, root) = root();
    let disk = open_with(&root, true);
    if *disk.backend() == Backend::IoUring {
        block_on(async {
            let (_reader, mut writer) = io::pipe().unwrap();
            writer.write_all(&vec![0; pipe_capacity(&writer)]).unwrap();
            let full = adopt(&disk, "a/pipe", writer);
            let error = full.write_at(0, vec![pattern(0, 9)]).await.unwrap_err();
            let no_seek = io::Error::from_raw_os_error(libc::ESPIPE);
            assert_eq!(error, failure("a/pipe", "write", &no_seek));
            assert_eq!(disk.devices.ring_requests(), [1]);
        });
    }
}

#[expect(unsafe_code, reason = "the standard library has no fcntl")]
fn pipe_capacity(pipe: &io::PipeWriter) -> usize {
    // SAFETY: a descriptor that is open while `pipe` is borrowed.
    usize::try_from(unsafe { libc::fcntl(pipe.as_raw_fd(), libc::F_GETPIPE_SZ) }).unwrap()
}

/// Makes the system call `number` fail with EPERM in this thread and those that it starts, as
/// container runtimes do.
#[expect(unsafe_code, reason = "the standard library has no seccomp")]
fn forbid(number: libc::c_long) {
    let step = |code: u32, skip_unless: u8, k: u32| libc::sock_filter {
        code: u16::try_from(code).unwrap(),
        jt: 0,
        jf: skip_unless,
        k,
    };
    let refuse = libc::SECCOMP_RET_ERRNO | libc::EPERM.unsigned_abs();
    let mut steps = [
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(
            libc::BPF_JMP | libc::BPF_JEQ,
            1,
            u32::try_from(number).unwrap(),
        ),
        step(libc::BPF_RET, 0, refuse),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog {
        len: 4,
        filter: steps.as_mut_ptr(),
    };
    let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
    // SAFETY: `program` and its steps are valid for the call, which copies them.
    unsafe {
        assert_eq!(
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64),
            0
        );
        assert_eq!(
            libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program),
            0
        );
    }
}

fn in_own_thread(test: impl FnOnce() + Send) {
    std::thread::scope(|scope| drop(scope.spawn(test)));
}

#[test]
fn a_seccomp_filter_leads_to_the_thread_pool() {
    for call in [
        libc::SYS_io_uring_setup,
        libc::SYS_io_uring_register,
        libc::SYS_io_uring_enter,
    ] {
        let (_folder, root) = root();
        in_own_thread(|| {
            forbid(call);
            let disk = open_with(&root, true);
            assert!(matches!(disk.backend(), Backend::Fallback { .. }));
            block_on(check_round_trip(&disk, "a"));
        });
    }
}

#[test]
fn a_ring_that_refuses_a_submission_loses_no_call() {
    let (_folder, root) = root();
    in_own_thread(|| {
        let disk = open_with(&root, true);
        block_on(async {
            check_round_trip(&disk, "a").await;
            forbid(libc::SYS_io_uring_enter);
            let file = disk.open("a/new", OpenMode::Create).await.unwrap();
            write_durably(&*file, 0, vec![pattern(0, 9)]).await.unwrap();
            assert_eq!(file.read_at(0, 99).await.unwrap(), pattern(0, 9));
            forbid(libc::SYS_io_uring_setup);
            check_round_trip(&disk, "b").await;
        });
    });
}
