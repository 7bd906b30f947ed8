//! A share's disk in memory, with delays, short pages and lost attachments on request.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env, Random};
use hedgerow_protocol::{IoKind, RowChange, RowCondition, RowPage, RowScan, Transaction, digest};
use tokio::sync::Notify;

use crate::files::disk::{After, ShareDisk, holder_gone};
use crate::files::{Admitted, FileError, Reply, ShareHost, ShareReader, SnapshotEntry};

pub(crate) const BLOCK_BYTES: usize = 4096;

/// What a snapshot keeps.
#[derive(Clone, Default)]
pub(crate) struct Contents {
    pub(crate) rows: BTreeMap<Bytes, Bytes>,
    pub(crate) blocks: BTreeMap<u64, Bytes>,
}

/// What outlasts an attachment.
#[derive(Default)]
pub(crate) struct World {
    pub(crate) contents: Contents,
    pub(crate) snapshots: Vec<(SnapshotEntry, Contents)>,
    pub(crate) capacity_bytes: u64,
    pub(crate) is_read_only: bool,
    pub(crate) writer: u64,
    pub(crate) epoch: u64,
    /// With it, calls take up to 6 ms and pages end early.
    pub(crate) random: Option<Random>,
    /// The attachment is lost during the change after so many more, which may be made in part.
    pub(crate) changes_until_loss: Option<u64>,
    /// Writes fail after their first block.
    pub(crate) is_full: bool,
    pub(crate) lacks_lease: bool,
    /// What a way to or from the disk may take beyond the usual.
    pub(crate) delay_ms: u64,
    /// The transactions in flight, and the most that there were.
    pub(crate) transactions: (usize, usize),
    /// How many transactions failed their condition.
    pub(crate) refusals: u64,
    /// Called after every change.
    pub(crate) check: Option<fn(&Contents)>,
}

impl World {
    fn below(&mut self, bound: u64) -> u64 {
        self.random.as_mut().map_or(0, |random| random.below(bound))
    }

    fn view(&self, id: u64) -> Result<&Contents, FileError> {
        let mut snapshots = self.snapshots.iter();
        let snapshot = snapshots.find(|(entry, _)| entry.id == id).map(|it| &it.1);
        (id == 0)
            .then_some(&self.contents)
            .or(snapshot)
            .ok_or(FileError::Stale)
    }
}

/// One attachment, or a reader of one snapshot.
#[derive(Clone)]
pub(crate) struct MemoryDisk {
    env: Env,
    world: Arc<Mutex<World>>,
    view: u64,
    lost: Arc<(AtomicBool, Notify)>,
}

impl MemoryDisk {
    pub(crate) fn attach(env: &Env, world: &Arc<Mutex<World>>) -> Self {
        let disk = Self {
            env: env.clone(),
            world: Arc::clone(world),
            view: 0,
            lost: Arc::default(),
        };
        disk.world().writer += 1;
        disk
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().expect("no panic under this lock")
    }

    async fn travel(&self) -> Result<(), FileError> {
        let bound = 4 + self.world().delay_ms;
        let delay = Duration::from_millis(self.world().below(bound));
        if !delay.is_zero() {
            self.env.sleep(delay).await;
        }
        (!self.is_lost()).then_some(()).ok_or_else(holder_gone)
    }

    fn call<'a, T: Send>(
        &'a self,
        action: impl FnOnce(&mut World) -> Result<T, FileError> + Send + 'a,
    ) -> Reply<'a, T> {
        Box::pin(async move {
            self.travel().await?;
            let result = action(&mut self.world());
            self.travel().await?;
            result
        })
    }

    /// `change` is told whether the attachment is lost during it.
    fn change<'a>(
        &'a self,
        change: impl FnOnce(&mut World, bool) -> Result<(), FileError> + Send + 'a,
    ) -> Reply<'a, ()> {
        self.call(move |world| {
            assert!(!world.is_read_only, "a read-only disk is changed");
            let is_last = world.changes_until_loss == Some(0);
            world.changes_until_loss = world.changes_until_loss.and_then(|it| it.checked_sub(1));
            if is_last {
                self.lose("on request");
            }
            let result = match is_last && world.below(2) == 0 {
                true => Ok(()),
                false => change(world, is_last),
            };
            world.check.inspect(|check| check(&world.contents));
            result
        })
    }
}

impl ShareReader for MemoryDisk {
    fn get_rows(&self, keys: Vec<Bytes>) -> Reply<'_, Vec<Option<Bytes>>> {
        self.call(move |world| {
            let rows = &world.view(self.view)?.rows;
            Ok(keys.iter().map(|key| rows.get(key).cloned()).collect())
        })
    }

    fn scan_rows(&self, scan: RowScan) -> Reply<'_, RowPage> {
        self.call(move |world| {
            let limit = match world.below(8) {
                short @ 5.. => scan.limit.min(u32::try_from(short - 5).unwrap_or(0)),
                _ => scan.limit,
            };
            let rows = world
                .view(self.view)?
                .rows
                .range(scan.from.max(scan.prefix.clone())..);
            let rows = rows.take_while(|(key, _)| key.starts_with(&scan.prefix));
            let mut rows = rows.map(|(key, value)| (key.clone(), value.clone()));
            Ok(RowPage {
                rows: rows.by_ref().take(limit as usize).collect(),
                next: rows.next().map(|(key, _)| key),
            })
        })
    }

    fn read(&self, range: Range<u64>) -> Reply<'_, Bytes> {
        self.call(move |world| {
            let (blocks, mut data) = (&world.view(self.view)?.blocks, Vec::new());
            for address in range.step_by(BLOCK_BYTES) {
                let hole = || FileError::Damaged(format!("a hole at {address}"));
                data.extend_from_slice(blocks.get(&address).ok_or_else(hole)?);
            }
            Ok(data.into())
        })
    }

    fn read_sparse(&self, range: Range<u64>) -> Reply<'_, Bytes> {
        self.call(move |world| {
            let (blocks, mut data) = (&world.view(self.view)?.blocks, Vec::new());
            for address in range.step_by(BLOCK_BYTES) {
                data.extend_from_slice(blocks.get(&address).map_or(&[0; BLOCK_BYTES], |it| it));
            }
            Ok(data.into())
        })
    }
}

impl ShareDisk for MemoryDisk {
    fn transact(&self, changes: Vec<(Bytes, RowChange)>, after: After) -> Reply<'_, bool> {
        let condition = |(key, value): (Bytes, Bytes)| RowCondition {
            key,
            value: Some(digest(&value)),
        };
        let transaction = Transaction {
            conditions: Vec::from_iter(after.map(condition)),
            changes,
        };
        assert_eq!(transaction.check(), Ok(()));
        Box::pin(async move {
            let mut holds = false;
            let (now, most) = self.world().transactions;
            self.world().transactions = (now + 1, most.max(now + 1));
            let applying = self.change(|world, _| {
                let rows = &mut world.contents.rows;
                let mut conditions = transaction.conditions.iter();
                holds = conditions.all(|one| rows.get(&one.key).map(|it| digest(it)) == one.value);
                for (key, change) in transaction.changes.into_iter().filter(|_| holds) {
                    match change {
                        RowChange::Put(value) => rows.insert(key, value),
                        _ => rows.remove(&key),
                    };
                }
                Ok(())
            });
            let applied = applying.await;
            self.world().transactions.0 -= 1;
            self.world().refusals += u64::from(!holds);
            applied.map(|()| holds)
        })
    }

    fn write(&self, address: u64, data: Bytes) -> Reply<'_, ()> {
        assert!((address | data.len() as u64).is_multiple_of(BLOCK_BYTES as u64));
        self.change(move |world, is_last| {
            for (address, block) in (address..)
                .step_by(BLOCK_BYTES)
                .zip(data.chunks(BLOCK_BYTES))
            {
                world.contents.blocks.insert(address, data.slice_ref(block));
                if world.is_full || is_last && world.below(2) == 0 {
                    return Err(FileError::NoSpace);
                }
            }
            Ok(())
        })
    }

    fn clear(&self, range: Range<u64>) -> Reply<'_, ()> {
        self.change(move |world, _| {
            (world.contents.blocks.extract_if(range, |_, _| true)).for_each(drop);
            Ok(())
        })
    }

    fn written(&self, range: Range<u64>) -> Reply<'_, Vec<Range<u64>>> {
        self.call(move |world| {
            let blocks = world.contents.blocks.range(range);
            Ok(blocks.map(|(at, _)| *at..at + BLOCK_BYTES as u64).collect())
        })
    }

    fn writer(&self) -> u64 {
        self.world().writer
    }

    fn is_exclusive(&self) -> bool {
        !self.world().lacks_lease && !self.is_lost()
    }

    fn is_lost(&self) -> bool {
        self.lost.0.load(Ordering::SeqCst)
    }

    fn lost(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let signal = self.lost.1.notified();
            if !self.is_lost() {
                signal.await;
            }
        })
    }

    fn lose(&self, _reason: &str) {
        self.lost.0.store(true, Ordering::SeqCst);
        self.lost.1.notify_waiters();
    }
}

struct Uncounted;

impl Admitted for Uncounted {
    fn succeed(self: Box<Self>, _bytes: u64) {}
}

impl ShareHost for MemoryDisk {
    fn capacity_bytes(&self) -> u64 {
        self.world().capacity_bytes
    }

    fn admit(&self, _kind: IoKind, _bytes: u64) -> Reply<'_, Box<dyn Admitted + '_>> {
        Box::pin(async { Ok(Box::new(Uncounted) as Box<dyn Admitted>) })
    }

    fn snapshots(&self, _fresh: bool) -> Reply<'_, Arc<Vec<SnapshotEntry>>> {
        self.call(|world| {
            Ok(Arc::new(
                world.snapshots.iter().map(|it| it.0.clone()).collect(),
            ))
        })
    }

    fn open_snapshot(&self, view: u64) -> Reply<'_, Arc<dyn ShareReader>> {
        let reader: Arc<dyn ShareReader> = Arc::new(Self {
            view,
            ..self.clone()
        });
        self.call(move |world| world.view(view).map(|_| reader))
    }
}
