//! Clients of the workload `snapshot`: blocks go to a client of the workload `block`, and snapshots
//! are taken and read through a [`SnapshotService`].
//!
//! Old snapshots are deleted in the background, so pruning runs beside the reads of the others.

mod admin;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env};
use hedgerow_jepsen::history::Value;
use hedgerow_jepsen::run::workload::block::{Span, answer};
use hedgerow_jepsen::run::workload::{SNAPSHOTS_KEPT, SnapshotOperation};
use hedgerow_jepsen::run::{Client, Completion, Operation};

pub(crate) use self::admin::AdminSnapshots;

/// The snapshots of the test's disk. Each call is sent once, to the node that `turn` selects.
pub trait SnapshotService: Clone + Send + Sync + 'static {
    /// Tells a snapshot from a later one of the same name.
    type Id: Copy + Send + Sync + 'static;

    /// Takes the snapshot `name`.
    fn create(&self, turn: u64, name: String) -> BoxFuture<'_, Result<Self::Id, Completion>>;

    /// Looks the snapshot `name` up.
    fn find(&self, turn: u64, name: String) -> BoxFuture<'_, Result<Self::Id, Completion>>;

    /// Tries to delete a snapshot. One that stays does no harm.
    fn delete(&self, turn: u64, snapshot: (String, Self::Id)) -> BoxFuture<'_, ()>;

    /// Reads a range, which is an offset and a length in bytes. Fails if the name has another id.
    fn read(
        &self,
        turn: u64,
        snapshot: (String, Self::Id),
        range: (u64, u32),
    ) -> BoxFuture<'_, Result<Bytes, Completion>>;
}

/// What the clients of a test have in common.
#[derive(Clone)]
pub struct SnapshotClients<S: SnapshotService> {
    env: Env,
    service: S,
    block_size: u32,
    /// The first id that was seen for each number: a delayed request may take a deleted snapshot again.
    ids: Arc<Mutex<BTreeMap<u64, S::Id>>>,
}

fn name(number: u64) -> String {
    format!("s{number}")
}

impl<S: SnapshotService> SnapshotClients<S> {
    /// Clients of a disk with blocks of `block_size` bytes.
    #[must_use]
    pub fn new(env: &Env, service: S, block_size: u32) -> Self {
        Self {
            env: env.clone(),
            service,
            block_size,
            ids: Arc::default(),
        }
    }

    /// A new client for `process`, which leaves the disk's own blocks to `blocks`.
    #[must_use]
    pub fn client(&self, blocks: Box<dyn Client>, process: u64) -> Box<dyn Client> {
        Box::new(SnapshotClient {
            shared: self.clone(),
            blocks,
            turn: process,
        })
    }

    fn ids(&self) -> MutexGuard<'_, BTreeMap<u64, S::Id>> {
        self.ids.lock().expect("no panic under this lock")
    }

    /// Notes the id in the answer to a creation or a look-up, and returns the first that was noted.
    fn learn(&self, number: u64, id: S::Id) -> S::Id {
        *self.ids().entry(number).or_insert(id)
    }

    async fn take(&self, turn: u64, number: u64) -> Result<(), Completion> {
        self.learn(number, self.service.create(turn, name(number)).await?);
        let old = number.checked_sub(SNAPSHOTS_KEPT);
        if let Some(snapshot) = old.and_then(|old| Some((name(old), *self.ids().get(&old)?))) {
            let service = self.service.clone();
            self.env.spawn("delete-snapshot", async move {
                service.delete(turn, snapshot).await;
            });
        }
        Ok(())
    }

    async fn read(&self, turn: u64, number: u64, span: Span) -> Result<Value, Completion> {
        let known = self.ids().get(&number).copied();
        let id = match known {
            Some(id) => id,
            None => self.learn(number, self.service.find(turn, name(number)).await?),
        };
        let size = u64::from(self.block_size);
        let length = u32::try_from(span.count * size).expect("a request has few blocks");
        let range = (span.first * size, length);
        let bytes = self.service.read(turn, (name(number), id), range).await?;
        let number = Value::Int(i64::try_from(number).expect("it came from an operation"));
        let blocks = answer(span, &bytes, self.block_size);
        let blocks = blocks.sequence().unwrap_or_default().iter().cloned();
        Ok(Value::Vector([number].into_iter().chain(blocks).collect()))
    }
}

/// One client, which asks one node after the other about snapshots.
struct SnapshotClient<S: SnapshotService> {
    shared: SnapshotClients<S>,
    blocks: Box<dyn Client>,
    turn: u64,
}

impl<S: SnapshotService> Client for SnapshotClient<S> {
    fn perform<'a>(&'a mut self, operation: &'a Operation) -> BoxFuture<'a, Completion> {
        let Some(request) = SnapshotOperation::of(operation) else {
            return self.blocks.perform(operation);
        };
        self.turn += 1;
        let (shared, turn) = (&self.shared, self.turn);
        Box::pin(async move {
            let result = match request {
                SnapshotOperation::Take(number) => {
                    (shared.take(turn, number).await).map(|()| operation.argument.clone())
                }
                SnapshotOperation::Read(number, span) => shared.read(turn, number, span).await,
            };
            result.map_or_else(|ending| ending, Completion::Ok)
        })
    }
}
