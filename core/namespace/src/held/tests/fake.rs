//! [`Fake`]: a bucket's disk in memory, with delays, short pages and lost attachments.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, ContainerIndex, Env, Random, WriterId};
use hedgerow_protocol::{
    PARTITIONS_MAX, ROW_KEY_BYTES_MAX, RowChange, RowPage, RowScan, SCAN_ROWS_MAX, Transaction,
    digest,
};
use hedgerow_proxy::{IoError, Transacted};
use tokio::sync::Notify;

use crate::held::disk::{BucketDisk, Geometry, Io};
use crate::{Audit, audit};

/// What a snapshot would keep.
#[derive(Clone, Default)]
pub(super) struct Contents {
    pub(super) rows: Vec<BTreeMap<Bytes, Bytes>>,
    pub(super) blocks: BTreeMap<u64, Bytes>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) calls: usize,
    pub(super) writes: usize,
    pub(super) zeroings: usize,
    pub(super) look_ups: usize,
    pub(super) scans: usize,
    pub(super) rows_scanned: usize,
}

/// What outlasts an attachment.
pub(super) struct World {
    pub(super) geometry: Geometry,
    pub(super) contents: Contents,
    pub(super) counts: Counts,
    pub(super) writer: u64,
    /// The attachment is lost during the change after so many more.
    pub(super) changes_until_loss: Option<u64>,
    pub(super) has_lease: bool,
    pub(super) is_full: bool,
    pub(super) write_delay: Duration,
    /// Pages end early, and the rows and blocks are checked after every change.
    pub(super) is_strict: bool,
    random: Random,
}

impl World {
    pub(super) fn new(geometry: Geometry, seed: u64) -> Self {
        Self {
            geometry,
            contents: Contents {
                rows: vec![BTreeMap::new(); geometry.partitions.into()],
                blocks: BTreeMap::new(),
            },
            counts: Counts::default(),
            writer: 0,
            changes_until_loss: None,
            has_lease: true,
            is_full: false,
            write_delay: Duration::ZERO,
            is_strict: true,
            random: Random::from_seed(seed),
        }
    }

    fn block_bytes(&self) -> usize {
        usize::try_from(self.geometry.block_bytes).unwrap()
    }

    /// Checks what must hold at every instant.
    pub(super) fn check(&self) -> Audit {
        let partitions = self.contents.rows.iter();
        let rows: Vec<Vec<_>> =
            (partitions.map(|rows| rows.clone().into_iter().collect())).collect();
        let audit = audit(&rows);
        assert_eq!(audit.problems, [""; 0]);
        let blocks = &self.contents.blocks;
        for range in &audit.named {
            let found = blocks.range(range.clone()).count() * self.block_bytes();
            assert_eq!(found as u64, range.end - range.start, "a name without data");
        }
        let mut allowed = [&audit.named[..], &audit.garbage, &audit.arenas].concat();
        allowed.sort_by_key(|range| range.start);
        allowed.push(u64::MAX..u64::MAX);
        let mut end = 0;
        for range in allowed {
            let leaked = blocks.range(end..range.start.max(end)).next();
            assert_eq!(leaked.map(|(address, _)| address), None, "a leaked block");
            end = end.max(range.end);
        }
        audit
    }

    fn apply(&mut self, partition: ContainerIndex, transaction: Transaction) {
        transaction.check().unwrap();
        let rows = &mut self.contents.rows[partition.0 as usize];
        for condition in transaction.conditions {
            let found = rows.get(&condition.key).map(|value| digest(value));
            assert_eq!(found, condition.value, "the holder's view is stale");
        }
        for (key, change) in transaction.changes {
            let old = rows.remove(&key).unwrap_or_default();
            let value = match change {
                RowChange::Put(value) => value,
                RowChange::Delete => continue,
                RowChange::Add(deltas) => {
                    let old = old.as_chunks().0.iter().copied().map(i64::from_be_bytes);
                    let (count, zeros) = (old.len().max(deltas.len()), std::iter::repeat(0));
                    let deltas = deltas.into_iter().chain(zeros.clone());
                    let sums = old.chain(zeros).zip(deltas).take(count);
                    sums.flat_map(|(a, b)| (a + b).to_be_bytes()).collect()
                }
            };
            rows.insert(key, value);
        }
    }

    fn scan(&mut self, partition: ContainerIndex, scan: &RowScan) -> RowPage {
        assert!((1..=SCAN_ROWS_MAX).contains(&scan.limit));
        let fields = [&scan.prefix, &scan.from, &scan.delimiter];
        assert!(fields.iter().all(|one| one.len() <= ROW_KEY_BYTES_MAX));
        let mut limit = scan.limit as usize;
        if self.is_strict && self.random.chance(1, 3) {
            limit = limit.min(self.random.index(3));
        }
        let rows = &self.contents.rows[partition.0 as usize];
        let (mut page, mut from) = (RowPage::default(), scan.from.clone());
        while let Some((key, value)) = rows.range(from.max(scan.prefix.clone())..).next() {
            let Some(rest) = key.strip_prefix(&scan.prefix[..]) else {
                break;
            };
            if page.rows.len() == limit {
                page.next = Some(key.clone());
                break;
            }
            page.rows.push((key.clone(), value.clone()));
            let mut windows = rest.windows(scan.delimiter.len().max(1));
            from = match windows.position(|window| window == scan.delimiter) {
                Some(at) => [
                    &key[..scan.prefix.len() + at + scan.delimiter.len()],
                    &[255],
                ]
                .concat(),
                None => [key, &[0][..]].concat(),
            }
            .into();
        }
        self.counts.scans += 1;
        self.counts.rows_scanned += page.rows.len();
        page
    }

    fn check_range(&self, range: &Range<u64>) {
        assert!(!range.is_empty());
        assert!((range.start | range.end).is_multiple_of(self.geometry.block_bytes));
        assert!(range.start >= u64::from(PARTITIONS_MAX) * self.geometry.container_bytes);
    }
}

/// One attachment.
#[derive(Clone)]
pub(super) struct Fake {
    env: Env,
    world: Arc<Mutex<World>>,
    lost: Arc<(AtomicBool, Notify)>,
}

impl Fake {
    pub(super) fn attach(env: &Env, world: &Arc<Mutex<World>>) -> Self {
        world.lock().unwrap().writer += 1;
        Self {
            env: env.clone(),
            world: Arc::clone(world),
            lost: Arc::default(),
        }
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    async fn travel(&self) -> Result<(), IoError> {
        let delay = Duration::from_millis(self.world().random.below(4));
        self.env.sleep(delay).await;
        match self.is_lost() {
            true => Err(IoError::Fenced),
            false => Ok(()),
        }
    }

    async fn call<T>(
        &self,
        action: impl FnOnce(&mut World) -> Result<T, IoError>,
    ) -> Result<T, IoError> {
        self.travel().await?;
        self.world().counts.calls += 1;
        let result = action(&mut self.world());
        self.travel().await?;
        result
    }

    async fn change(
        &self,
        change: impl FnOnce(&mut World) -> Result<(), IoError>,
    ) -> Result<(), IoError> {
        let changing = self.call(|world| {
            assert!(!world.geometry.is_read_only);
            let is_last = world.changes_until_loss == Some(0);
            world.changes_until_loss = world.changes_until_loss.and_then(|n| n.checked_sub(1));
            if is_last {
                self.lose("injected");
            }
            if !is_last || world.random.chance(1, 2) {
                change(world)?;
            }
            if world.is_strict {
                world.check();
            }
            Ok(())
        });
        changing.await
    }
}

impl BucketDisk for Fake {
    fn transact(&self, partition: ContainerIndex, transaction: Transaction) -> Io<'_, Transacted> {
        Box::pin(async move {
            let applying = self.change(|world| {
                world.apply(partition, transaction);
                Ok(())
            });
            applying.await.map(|()| Transacted::Applied)
        })
    }

    fn get_rows(&self, partition: ContainerIndex, keys: Vec<Bytes>) -> Io<'_, Vec<Option<Bytes>>> {
        Box::pin(self.call(move |world| {
            world.counts.look_ups += 1;
            let rows = &world.contents.rows[partition.0 as usize];
            Ok(keys.iter().map(|key| rows.get(key).cloned()).collect())
        }))
    }

    fn scan_rows(&self, partition: ContainerIndex, scan: RowScan) -> Io<'_, RowPage> {
        Box::pin(self.call(move |world| Ok(world.scan(partition, &scan))))
    }

    fn read_data(&self, range: Range<u64>) -> Io<'_, Bytes> {
        Box::pin(self.call(move |world| {
            world.check_range(&range);
            let mut data = Vec::new();
            for address in range.step_by(world.block_bytes()) {
                let block = world.contents.blocks.get(&address);
                data.extend_from_slice(block.ok_or(IoError::Damaged("a hole".into()))?);
            }
            Ok(data.into())
        }))
    }

    fn write(&self, offset: u64, data: Bytes) -> Io<'_, ()> {
        Box::pin(async move {
            let delay = self.world().write_delay;
            self.env.sleep(delay).await;
            let writing = self.change(|world| {
                world.check_range(&(offset..offset + data.len() as u64));
                world.counts.writes += 1;
                for block in data.chunks(world.block_bytes()) {
                    let within = block.as_ptr().addr() - data.as_ptr().addr();
                    let (address, block) = (offset + within as u64, data.slice_ref(block));
                    let old = world.contents.blocks.insert(address, block.clone());
                    assert!(old.is_none_or(|old| old == block), "an address is reused");
                    if world.is_full {
                        return Err(IoError::NoRoom { in_part: true });
                    }
                }
                Ok(())
            });
            writing.await
        })
    }

    fn zero(&self, range: Range<u64>) -> Io<'_, ()> {
        Box::pin(self.change(move |world| {
            world.check_range(&range);
            world.counts.zeroings += 1;
            (world.contents.blocks.extract_if(range, |_, _| true)).for_each(drop);
            Ok(())
        }))
    }

    fn clear(&self, range: Range<u64>) -> Io<'_, ()> {
        self.zero(range)
    }

    fn settled(&self) -> Io<'_, ()> {
        Box::pin(self.travel())
    }

    fn writer(&self) -> WriterId {
        WriterId(self.world().writer)
    }

    fn is_exclusive(&self) -> bool {
        self.world().has_lease && !self.is_lost()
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
