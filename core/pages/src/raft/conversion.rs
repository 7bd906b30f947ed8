//! Converts a replica's state from redb to sorted runs, while the replica serves.
//!
//! The rows are copied in key order, a step at a time. Each commit meanwhile also writes its changes of rows
//! that were copied. Then one durable manifest switches the replica over, and the old files are removed.
//!
//! Invariants: steps and commits exclude each other, so the copy equals the committed rows below its cursor;
//! until the switch, a failure or a crash only discards the copy.

use std::sync::{Arc, Weak};

use hedgerow_disk::VerifiedError;
use hedgerow_disk::sorted::{Direction, SortedFile};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ByteCount, Env, GroupId, Knob, event};

use super::changes::Changes;
use super::host::HostState;
use super::host_config::HostError;
use super::machine::StateHandle;
use super::runs::sorted_config;
use super::state_files::{remove_btree, remove_file, runs_path};
use super::store::StateStore;
use super::views::Reading;
use crate::state::StateError;

/// The keys and values that one step copies. Commits wait for it.
const STEP_BYTES: usize = 1 << 20;

/// The copy of one state.
pub(super) struct Conversion {
    pub(super) file: SortedFile,
    /// Rows from this key on are not copied yet. `None` once all are.
    cursor: Option<Vec<u8>>,
}

/// What a step of a conversion has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Progress {
    Copying,
    /// The replica can switch.
    Complete,
    /// The copy was discarded, for this reason.
    Discarded(String),
}

impl Progress {
    pub(super) fn interrupted() -> Self {
        Self::Discarded("a write failed, a snapshot arrived or the replica stopped".to_owned())
    }
}

impl Conversion {
    pub(super) fn new(file: SortedFile) -> Self {
        let cursor = Some(Vec::new());
        Self { file, cursor }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.cursor.is_none()
    }

    /// Writes those of a commit's `changes` that concern rows which were copied.
    pub(super) fn mirror(&self, changes: &Changes) -> Result<(), VerifiedError> {
        let is_copied = |key: &[u8]| self.cursor.as_deref().is_none_or(|cursor| key < cursor);
        let copied = changes.rows().take_while(|(key, _)| is_copied(key));
        match active(Mutant::ConversionMissesCommits) {
            true => Ok(()),
            false => self.file.commit(copied, Vec::new()),
        }
    }

    /// Copies the next rows of `committed`. Only an error of that is the replica's.
    pub(super) fn step(&mut self, committed: &Reading) -> Result<Progress, StateError> {
        let Some(from) = self.cursor.take() else {
            return Ok(Progress::Complete);
        };
        let (mut pairs, mut bytes) = (Vec::new(), 0);
        for pair in committed.rows(&from, None, Direction::Ascending)? {
            let (key, value) = pair?;
            if bytes >= Knob::RunTableBytes.of(STEP_BYTES) {
                self.cursor = Some(key);
                break;
            }
            bytes += key.len() + value.len();
            pairs.push((key, value));
        }
        let write = || -> Result<(), VerifiedError> {
            let rows = pairs.iter().map(|(key, it)| (&key[..], Some(&it[..])));
            self.file.commit(rows, Vec::new())?;
            while self.file.merge_step()? {}
            Ok(())
        };
        Ok(match write() {
            Err(error) => Progress::Discarded(error.to_string()),
            Ok(()) if self.is_complete() => Progress::Complete,
            Ok(()) => Progress::Copying,
        })
    }
}

/// Creates the file of the copy. Returns the path of the old state, or `None` if it cannot begin now.
async fn begin(
    host: &HostState,
    group: GroupId,
    state: &StateHandle,
    has_warned: &mut bool,
) -> Result<Option<String>, HostError> {
    let _changing = host.changing.lock().await;
    let replica = host.running(group);
    let Some(replica) = replica.filter(|it| Arc::ptr_eq(&it.state.store, &state.store)) else {
        return Ok(None);
    };
    let path = host.state_path(group, replica.me.member.replica);
    drop(replica);
    // The copy is smaller than the old file, which may still have to grow.
    let needed = state.store.size().1;
    if host.env.disk().free_bytes(&host.directory).await? < needed {
        if !std::mem::replace(has_warned, true) {
            let text = format!("its drive has less than {} free", ByteCount(needed));
            event!(
                host.env,
                Warn,
                "raft",
                "{group}: its state is not converted while {text}"
            );
        }
        return Ok(None);
    }
    let granted = state.store.grant().map(|it| it.page_cache_bytes(0));
    let config = sorted_config(host.cache_bytes(granted.unwrap_or(0)));
    let file = SortedFile::create(&host.env, &runs_path(&path), config).await?;
    state.blocking(|store| store.begin_conversion(file)).await;
    Ok(Some(path))
}

/// Copies in steps, and rests after each for as long as it took.
async fn copy(env: &Env, state: &StateHandle) -> Result<Progress, StateError> {
    loop {
        let began = env.now();
        match state.blocking(StateStore::conversion_step).await? {
            Progress::Copying => env.sleep(env.now().since(began)).await,
            ended => return Ok(ended),
        }
    }
}

/// Makes one attempt to convert `state`. It warns of a lack of space unless it `has_warned`.
pub(super) async fn convert(
    host: &Weak<HostState>,
    group: GroupId,
    state: &StateHandle,
    has_warned: &mut bool,
) -> Result<(), HostError> {
    let (env, before) = (&state.env, ByteCount(state.store.size().1));
    let Some(shared) = host.upgrade() else {
        return Ok(());
    };
    let Some(path) = begin(&shared, group, state, has_warned).await? else {
        return Ok(());
    };
    let (reserve, staging) = (shared.reserve.clone(), Arc::clone(&state.staging));
    drop(shared);
    let mut progress = copy(env, state).await?;
    if progress == Progress::Complete {
        let switch = move |store: &StateStore| staging.switch_to_runs(store, reserve);
        // After a failure here either file may count, so both stay for the next open to judge.
        progress = state.blocking(switch).await?;
    }
    let Some(shared) = host.upgrade() else {
        return Ok(());
    };
    let _changing = shared.changing.lock().await;
    if let Progress::Discarded(reason) = progress {
        let text = format!("the conversion of its state will begin again: {reason}");
        event!(env, Info, "raft", "{group}: {text}");
        // A repair may have put a new state there since the replica stopped. The next open removes a copy.
        if !state.store.is_closed() {
            remove_file(env, &runs_path(&path)).await?;
        }
        return Ok(());
    }
    remove_btree(env, &path).await?;
    let after = ByteCount(state.store.size().1);
    let text = format!("state converted to sorted runs, from {before} to {after}");
    event!(env, Info, "raft", "{group}: {text}");
    Ok(())
}
