//! One fake shard, for this crate's tests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{BlobName, BoxFuture, ContainerId, Env, GroupId, PlacementEpoch, StoreId};
use hedgerow_protocol::{
    Change, ClusterState, ClusterView, NameState, Placement, ShardCommand, ShardOutcome,
    ShardReply, ShardRequest,
};

use super::SHARD;
use crate::ports::{ShardFault, Shards};

#[derive(Default)]
struct Board {
    feeds: BTreeMap<StoreId, Vec<Change>>,
    incomplete: BTreeMap<(StoreId, BlobName), PlacementEpoch>,
    holdings: BTreeMap<StoreId, BTreeSet<BlobName>>,
    confirmed: Vec<(StoreId, BlobName, PlacementEpoch)>,
    retired: Vec<(StoreId, ContainerId, PlacementEpoch)>,
    handled: BTreeMap<StoreId, u64>,
    states: BTreeMap<BlobName, NameState>,
    pulls: u64,
    silent: bool,
    full: bool,
    hidden: Vec<(StoreId, Change)>,
    forget_answers: u64,
    state: Arc<ClusterState>,
}

/// One shard, reduced to what an HBlock sees of it.
#[derive(Default)]
pub(crate) struct FakeShard {
    board: Mutex<Board>,
}

impl FakeShard {
    fn board(&self) -> MutexGuard<'_, Board> {
        self.board.lock().unwrap()
    }

    pub(crate) fn tell(&self, store: StoreId, change: Change) {
        let mut board = self.board();
        if let Change::Incomplete { blob, epoch, .. } = &change {
            board.incomplete.insert((store, *blob), *epoch);
            board.states.insert(*blob, NameState::Live);
        }
        board.feeds.entry(store).or_default().push(change);
    }

    /// As [`FakeShard::tell`], but one proposal of the store later for each.
    pub(crate) fn tell_in_steps(&self, store: StoreId, change: Change) {
        self.board().hidden.push((store, change));
    }

    /// The store is counted as a holder of these.
    pub(crate) fn count(&self, store: StoreId, names: impl IntoIterator<Item = BlobName>) {
        self.board()
            .holdings
            .entry(store)
            .or_default()
            .extend(names);
    }

    /// Pulls are answered as parts of a full listing, which lasts until this is called with `false`.
    pub(crate) fn set_full(&self, full: bool) {
        self.board().full = full;
    }

    pub(crate) fn set_state(&self, name: BlobName, state: NameState) {
        self.board().states.insert(name, state);
    }

    /// The shard no longer expects `name` at `store`; CONFIRMs of it are answered *unknown*.
    pub(crate) fn unlist(&self, store: StoreId, name: BlobName) {
        self.board().incomplete.remove(&(store, name));
    }

    /// Changes the cluster state that every node sees.
    pub(crate) fn change_cluster(&self, change: impl FnOnce(&mut ClusterState)) {
        change(Arc::make_mut(&mut self.board().state));
    }

    pub(crate) fn set_silent(&self, silent: bool) {
        self.board().silent = silent;
    }

    /// The next `count` proposals take effect and their answers are lost.
    pub(crate) fn forget_answers(&self, count: u64) {
        self.board().forget_answers = count;
    }

    pub(crate) fn incomplete(&self) -> usize {
        self.board().incomplete.len()
    }

    pub(crate) fn confirmed(&self) -> Vec<(StoreId, BlobName, PlacementEpoch)> {
        self.board().confirmed.clone()
    }

    fn newest_placement(&self) -> Option<(ContainerId, Option<Placement>)> {
        let board = self.board();
        let placed = board
            .feeds
            .values()
            .flatten()
            .filter_map(|told| match told {
                Change::Placed {
                    container,
                    placement,
                } => Some((*container, Some(placement.clone()))),
                _ => None,
            });
        placed.max_by_key(|(_, placement)| placement.as_ref().map(|placement| placement.epoch))
    }

    pub(crate) fn retired(&self) -> Vec<(StoreId, ContainerId, PlacementEpoch)> {
        self.board().retired.clone()
    }

    pub(crate) fn handled(&self, store: StoreId) -> u64 {
        self.board().handled.get(&store).copied().unwrap_or(0)
    }

    pub(crate) fn pulls(&self) -> u64 {
        self.board().pulls
    }

    fn propose(&self, command: ShardCommand) -> ShardOutcome {
        let mut board = self.board();
        match command {
            ShardCommand::Confirm { store, names } => {
                if !board.hidden.is_empty() {
                    let (store, change) = board.hidden.remove(0);
                    drop(board);
                    self.tell(store, change);
                    board = self.board();
                }
                let mut known = Vec::new();
                for (name, epoch) in names {
                    let wanted = board.incomplete.get(&(store, name)).copied();
                    let takes = wanted.is_some_and(|wanted| epoch >= wanted);
                    if takes {
                        board.incomplete.remove(&(store, name));
                        board.confirmed.push((store, name, epoch));
                    }
                    let before = board
                        .confirmed
                        .iter()
                        .any(|(at, of, _)| (*at, *of) == (store, name));
                    known.push(takes || before);
                }
                ShardOutcome::Confirmed(known)
            }
            ShardCommand::Handled { store, index } => {
                board.handled.insert(store, index);
                ShardOutcome::Done
            }
            ShardCommand::Retired {
                container,
                store,
                epoch,
            } => {
                board.retired.push((store, container, epoch));
                ShardOutcome::Done
            }
            other => panic!("an HBlock proposes no {other:?}"),
        }
    }

    fn pull(&self, store: StoreId, after: u64, limit: u32) -> ShardReply {
        let mut board = self.board();
        board.pulls += 1;
        let feed = board.feeds.get(&store).cloned().unwrap_or_default();
        let from = usize::try_from(after).unwrap().min(feed.len());
        let limit = usize::try_from(limit).unwrap();
        let changes: Vec<Change> = feed[from..].iter().take(limit).cloned().collect();
        let next = from + changes.len();
        ShardReply::Changes {
            changes,
            next: u64::try_from(next).unwrap(),
            more: board.full
                || next < feed.len()
                || board.hidden.iter().any(|(of, _)| *of == store),
            full: board.full,
        }
    }

    fn answer(&self, request: ShardRequest) -> Result<ShardReply, ShardFault> {
        if self.board().silent {
            return Err(ShardFault("silent".to_owned()));
        }
        match request {
            ShardRequest::Propose(commands) => {
                let outcomes = commands
                    .into_iter()
                    .map(|command| self.propose(command))
                    .collect();
                let mut board = self.board();
                if board.forget_answers > 0 {
                    board.forget_answers -= 1;
                    return Err(ShardFault("answer lost".to_owned()));
                }
                Ok(ShardReply::Outcomes(outcomes))
            }
            ShardRequest::Pull {
                store,
                after,
                limit,
            } => Ok(self.pull(store, after, limit)),
            ShardRequest::Names { names, .. } => {
                let board = self.board();
                let states = names
                    .iter()
                    .map(|name| {
                        board
                            .states
                            .get(name)
                            .copied()
                            .unwrap_or(NameState::Unknown)
                    })
                    .collect();
                Ok(ShardReply::Names(states))
            }
            ShardRequest::Holdings { store, after } => {
                let board = self.board();
                let all = board.holdings.get(&store).cloned().unwrap_or_default();
                let rest = all.into_iter().filter(|name| Some(*name) > after);
                let names: Vec<BlobName> = rest.take(2).collect();
                let next = (names.len() == 2).then(|| names[1]);
                Ok(ShardReply::Holdings { names, next })
            }
            ShardRequest::Lookup { .. } => Ok(ShardReply::View(hedgerow_protocol::MapView {
                index: 10,
                last_change: 0,
                generation: None,
                extents: Vec::new(),
                placements: Vec::new(),
                incomplete: Vec::new(),
            })),
            ShardRequest::ContainersAfter { .. } => Ok(ShardReply::ContainersAfter {
                found: self.newest_placement().into_iter().collect(),
                more: false,
            }),
            ShardRequest::LiveGrains(_) => Ok(ShardReply::LiveGrains(Vec::new())),
            ShardRequest::Damage(_) => Ok(ShardReply::Damage(
                hedgerow_protocol::DamageAnswer::Rewrite(false),
            )),
            other => panic!("an HBlock asks no {other:?}"),
        }
    }
}

/// The handle on the shard that an [`HBlock`] gets.
pub(crate) struct ShardHandle(pub(crate) Env, pub(crate) Arc<FakeShard>);

impl Shards for ShardHandle {
    fn groups(&self) -> Vec<GroupId> {
        vec![SHARD]
    }

    fn shard_of(&self, _container: ContainerId) -> Option<GroupId> {
        Some(SHARD)
    }

    fn view(&self) -> ClusterView {
        ClusterView {
            state: Arc::clone(&self.1.board().state),
            ..ClusterView::default()
        }
    }

    fn ask(
        &self,
        _group: GroupId,
        request: ShardRequest,
        _timeout: Duration,
    ) -> BoxFuture<'static, Result<ShardReply, ShardFault>> {
        let (env, shard) = (self.0.clone(), Arc::clone(&self.1));
        Box::pin(async move {
            env.sleep(Duration::from_millis(1)).await;
            shard.answer(request)
        })
    }
}
