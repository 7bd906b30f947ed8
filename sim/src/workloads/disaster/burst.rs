//! [`Burst`]: a victim overwrites a few blocks from several tasks until the disaster, while it forces
//! drains and zeroes blocks. The survivors' log blobs then tell what a recovery has to return.
//!
//! Invariant: it reads those blobs from the stores, and uses nothing that the recovery has computed.
//! Does not: count a blob that the holder had asked to free.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BlobName, Env, Random};
use hedgerow_node::{Node, OperationTag};
use hedgerow_protocol::LOG_INDEX;
use hedgerow_proxy::{StagingStep, VirtualDisk};

use super::outdated::Place;
use super::volume::{LOST, NOTHING, RUN};
use super::workload::History;
use super::{SECOND, Site};
use crate::failure::Failure;
use crate::oracles::log_record::LogRecord;
use crate::world::NodeIndex;

/// The disk's name.
pub(super) const NAME: &str = "burst";
pub(super) const CONTAINERS: usize = 4;
/// Nothing drains this container, so its writes keep the log from being trimmed.
const UNDRAINED: usize = 2;
/// In this one only blocks beside the cells are zeroed.
const ZEROED_BESIDE: usize = 3;
/// Each task has cells of its own, so the changes of a cell have one order.
const TASKS: usize = 6;
const STEPS_OF_A_TASK: usize = 60;

/// What a task does with a cell.
enum Step {
    /// The tag [`NOTHING`] zeroes it.
    Change(u64, Bytes),
    /// Asks for its status, which drains its container.
    Drain,
    /// Zeroes a block of its container that no cell has.
    ZeroBeside,
}

/// A change that has begun.
#[derive(Debug, Clone)]
struct Change {
    cell: usize,
    tag: u64,
    data: Bytes,
    is_acknowledged: bool,
}

type Changes = Arc<Mutex<Vec<Change>>>;

/// What had happened when the disaster struck.
#[derive(Debug, Default)]
pub(super) struct Burst {
    changes: Vec<Change>,
    /// Holders had asked to free their log blobs below these names.
    trims: Vec<BlobName>,
}

/// Takes `steps`, each with its cell and that cell's offset, until one fails.
async fn run_task(env: Env, disk: VirtualDisk, steps: Vec<(usize, u64, Step)>, all: Changes) {
    let lock = || all.lock().expect("no panic under this lock");
    for (cell, offset, step) in steps {
        let (tag, data) = match step {
            Step::Change(tag, data) => (tag, data),
            Step::Drain => {
                drop(disk.allocation(offset, 4096).await);
                continue;
            }
            Step::ZeroBeside => {
                drop(disk.zero(offset + (1 << 20), 4096, OperationTag(1)).await);
                continue;
            }
        };
        let at = lock().len();
        lock().push(Change {
            cell,
            tag,
            data: data.clone(),
            is_acknowledged: false,
        });
        let done = match tag {
            NOTHING => disk.zero(offset, data.len() as u64, OperationTag(1)).await,
            _ => disk.write(offset, data, OperationTag(tag)).await,
        };
        if done.is_err() {
            break;
        }
        lock()[at].is_acknowledged = true;
    }
    // The disk stays attached.
    env.sleep(600 * SECOND).await;
}

impl History {
    fn draw_steps(
        &mut self,
        at: usize,
        task: usize,
        random: &mut Random,
    ) -> Vec<(usize, u64, Step)> {
        let draw = |_| {
            let cell = task + TASKS * random.index(CONTAINERS * RUN / TASKS);
            let offset = self.volumes[at].start(cell);
            let tag = match (cell / RUN, random.below(40)) {
                (ZEROED_BESIDE, 0..10) => return (cell, offset, Step::ZeroBeside),
                (UNDRAINED | ZEROED_BESIDE, _) | (_, 6..) => self.tag(at, random),
                (_, 0) => NOTHING,
                _ => return (cell, offset, Step::Drain),
            };
            let data = self.volumes[at].contents(tag).into();
            (cell, offset, Step::Change(tag, data))
        };
        (0..STEPS_OF_A_TASK).map(draw).collect()
    }

    /// Has `node` begin a burst, and returns in its midst. The caller destroys `node` at once.
    pub(super) async fn begin_burst(&mut self, site: &Site, node: NodeIndex, random: &mut Random) {
        let at = self.volumes.iter().position(|it| it.name == NAME);
        let at = at.expect("a disaster with a burst has its disk");
        let tasks = Vec::from_iter((0..TASKS).map(|task| self.draw_steps(at, task, random)));
        let changes = Changes::default();
        let shared = Arc::clone(&changes);
        let work = move |node: Node| async move {
            let (env, disk) = (node.env(), node.proxy()?.attach(NAME).await.ok()?);
            for steps in tasks {
                let task = run_task(env.clone(), disk.clone(), steps, Arc::clone(&shared));
                env.spawn("burst", task);
            }
            Some(())
        };
        site.note(&format!("node {node} overwrites disk {NAME} in a burst"));
        site.on((node, 20 * SECOND), work).await;
        let lock = || changes.lock().expect("no panic under this lock");
        let (wanted, give_up) = (60 + random.index(160), site.env.now() + 10 * SECOND);
        while lock().len() < wanted && site.env.now() < give_up {
            site.env.sleep(Duration::from_millis(1)).await;
        }
        let trim = |step: &StagingStep| match step {
            StagingStep::Trim(below) => Some(*below),
            _ => None,
        };
        let left = site.world.take_left();
        let trims = left.iter().filter_map(|(_, it)| trim(it.downcast_ref()?));
        self.burst = Burst {
            changes: lock().clone(),
            trims: trims.collect(),
        };
        let volume = &mut self.volumes[at];
        for change in &self.burst.changes {
            volume.cells[change.cell].note(change.tag, change.is_acknowledged);
        }
        volume.mark_busy();
    }
}

impl Burst {
    fn is_freed(&self, name: BlobName) -> bool {
        let is_own = |it: &&BlobName| (it.container, it.writer) == (name.container, name.writer);
        (self.trims.iter().filter(is_own)).any(|below| name.sequence < below.sequence)
    }

    /// For each cell with an acknowledged write in `log`, what it may show: that write or a later one.
    fn demands(&self, log: &BTreeMap<BlobName, LogRecord>) -> BTreeMap<Place, BTreeSet<u64>> {
        let mut logged = BTreeMap::new();
        for (name, record) in log.iter().filter(|(name, _)| !self.is_freed(**name)) {
            for (index, _, data) in &record.writes {
                // Without the position of its drain, a lost block may have had a later write.
                let mut run = (log.range(*name..).zip(name.sequence.0..))
                    .take_while(|((it, _), next)| {
                        it.writer == name.writer && it.sequence.0 == *next
                    })
                    .flat_map(|((_, record), _)| &record.positions);
                let has_position = run.any(|(it, last)| it == index && *last >= name.sequence);
                logged.insert(data.clone(), has_position);
            }
        }
        let mut demands = BTreeMap::new();
        for change in &self.changes {
            let place = (NAME.to_owned(), change.cell);
            match logged.get(&change.data).filter(|_| change.is_acknowledged) {
                Some(true) => drop(demands.insert(place, BTreeSet::from([change.tag]))),
                Some(false) => drop(demands.insert(place, BTreeSet::from([change.tag, LOST]))),
                None => drop(
                    demands
                        .entry(place)
                        .and_modify(|it| it.extend([change.tag, LOST])),
                ),
            }
        }
        demands
    }
}

impl Site {
    /// What the cells of `burst` may show, by the members' log blobs. A held cluster has deleted none.
    pub(super) async fn logged_cells(
        &self,
        burst: &Burst,
    ) -> Result<BTreeMap<Place, BTreeSet<u64>>, Failure> {
        let list = |node: Node| async move {
            let mut records = Vec::new();
            for store in node.stores() {
                let mut names = store.list(None, 1 << 20).await.ok()?;
                names.retain(|name| name.container.index == LOG_INDEX);
                for name in names {
                    let (header, _) = store.header_and_dead_grains(name).await.ok()??;
                    let length = header.units.iter().map(|it| it.stored_bytes as usize).sum();
                    let payload = store.read_blob(name, 0, length).await.ok()?;
                    records.extend(LogRecord::decode(&header, &payload).map(|it| (name, it)));
                }
            }
            Some(records)
        };
        let mut log = BTreeMap::new();
        for member in self.members.iter().filter(|_| !burst.changes.is_empty()) {
            let attempt = async || {
                let listed = self.on((*member, 60 * SECOND), list).await;
                listed.flatten().ok_or("it is down")
            };
            log.extend(self.until("reading log blobs", attempt).await?);
        }
        Ok(burst.demands(&log))
    }
}
