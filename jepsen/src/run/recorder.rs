//! Writes the history while the test runs.
//!
//! Events are numbered in the order of [`Recorder::note`] and reach the file in that order, so what
//! a crash of the tester leaves is the history up to some moment, and can be judged as it is.
//!
//! Invariant: [`Recorder::finish`] returns only when every noted event is in the file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use hedgerow_env::{DiskError, Env, File, Instant, OpenMode};
use tokio::sync::Notify;

use super::results::HISTORY_FILE;
use super::service::Attempt;
use super::target::{Completion, Operation};
use crate::history::{Event, EventKind, Process, Value, binary};

/// How the operations of one function ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Count {
    pub(super) ok: u64,
    pub(super) fail: u64,
    pub(super) info: u64,
}

/// The part of a test in which an operation ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    #[default]
    Preparation,
    Load,
    FinalReads,
    FinalWrites,
}

#[derive(Default)]
struct State {
    pending: Vec<u8>,
    events: u64,
    phase: Phase,
    counts: BTreeMap<(Phase, &'static str), Count>,
    /// When operations succeeded, on the history's clock.
    succeeded_ns: Vec<u64>,
    /// When each process began its open operation.
    invoked_ns: BTreeMap<u64, u64>,
    attempts: Vec<Attempt>,
    /// The errors of the attempts, each stored once.
    errors: BTreeSet<Arc<str>>,
    closed: bool,
    /// Bytes of the file that are whole records.
    written: u64,
    failed: Option<DiskError>,
}

impl State {
    /// Keeps the operation of `process` that ends now, if the test is under load.
    fn end_attempt(
        &mut self,
        process: u64,
        function: &'static str,
        (error, is_given_up): (Option<&str>, bool),
        now: u64,
    ) {
        let began_ns = self.invoked_ns.remove(&process).unwrap_or(now);
        if self.phase != Phase::Load {
            return;
        }
        let error = error.map(|text| {
            self.errors
                .get(text)
                .cloned()
                .unwrap_or_else(|| text.into())
        });
        self.errors.extend(error.clone());
        self.attempts.push(Attempt {
            function,
            began_ns,
            ended_ns: now,
            error,
            is_given_up,
        });
    }
}

struct Inner {
    env: Env,
    began: Instant,
    file: Arc<dyn File>,
    state: Mutex<State>,
    noted: Notify,
    written: Notify,
}

/// The history of a running test. Clones share it.
#[derive(Clone)]
pub struct Recorder(Arc<Inner>);

impl Recorder {
    /// Begins a history in the folder of `env`; its clock starts now.
    ///
    /// # Errors
    /// The file cannot be created.
    pub async fn begin(env: &Env) -> Result<Self, DiskError> {
        let file = env.disk().open(HISTORY_FILE, OpenMode::Create).await?;
        let state = State {
            pending: binary::header().to_vec(),
            ..State::default()
        };
        let recorder = Self(Arc::new(Inner {
            env: env.clone(),
            began: env.now(),
            file,
            state: Mutex::new(state),
            noted: Notify::new(),
            written: Notify::new(),
        }));
        let writing = recorder.clone();
        env.spawn("history", async move { writing.write().await });
        Ok(recorder)
    }

    fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.0.state.lock().expect("no panic under this lock"))
    }

    /// Nanoseconds since the history began.
    #[must_use]
    pub fn now_ns(&self) -> u64 {
        let since = self.0.env.now().since(self.0.began);
        u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
    }

    /// Notes that `process` is about to perform `operation`.
    pub(super) fn invoke(&self, process: u64, operation: &Operation) {
        let argument = operation.argument.clone();
        self.note(
            EventKind::Invoke,
            process,
            operation,
            argument,
            (None, false),
        );
    }

    /// Notes how it ended, and whether its client stopped waiting for the answer.
    pub(super) fn complete(
        &self,
        process: u64,
        operation: &Operation,
        completion: &Completion,
        is_given_up: bool,
    ) {
        let argument = || operation.argument.clone();
        let (kind, value, error) = match completion {
            Completion::Ok(value) => (EventKind::Ok, value.clone(), None),
            Completion::Fail(text) => (EventKind::Fail, argument(), Some(text.as_str())),
            Completion::Unknown(text) => (EventKind::Info, argument(), Some(text.as_str())),
        };
        self.note(kind, process, operation, value, (error, is_given_up));
    }

    fn note(
        &self,
        kind: EventKind,
        process: u64,
        operation: &Operation,
        value: Value,
        (error, is_given_up): (Option<&str>, bool),
    ) {
        let mut event = Event {
            line: 0,
            kind,
            process: Process::Client(process),
            function: operation.function.to_owned(),
            key: operation.key.map(Value::Int),
            value,
            time_ns: None,
            error: error.map(|text| Value::String(text.to_owned())),
        };
        self.with(|state| {
            // Under the lock: times must not contradict the order in the file.
            let now = self.now_ns();
            event.time_ns = i64::try_from(now).ok();
            state.events += 1;
            binary::append_record(&mut state.pending, &event);
            if kind == EventKind::Invoke {
                state.invoked_ns.insert(process, now);
            } else {
                state.end_attempt(process, operation.function, (error, is_given_up), now);
            }
            let key = (state.phase, operation.function);
            let count = state.counts.entry(key).or_default();
            match kind {
                EventKind::Invoke => {}
                EventKind::Ok => {
                    count.ok += 1;
                    state.succeeded_ns.push(now);
                }
                EventKind::Fail => count.fail += 1,
                EventKind::Info => count.info += 1,
            }
        });
        self.0.noted.notify_one();
    }

    /// How many operations of each function ended how.
    pub(super) fn counts(&self) -> BTreeMap<&'static str, Count> {
        self.counts_in(|_| true)
    }

    /// The same of the `wanted` phases.
    pub(super) fn counts_in(&self, wanted: fn(Phase) -> bool) -> BTreeMap<&'static str, Count> {
        let mut sums = BTreeMap::<_, Count>::new();
        for ((phase, function), count) in self.with(|state| state.counts.clone()) {
            if wanted(phase) {
                let sum = sums.entry(function).or_default();
                sum.ok += count.ok;
                sum.fail += count.fail;
                sum.info += count.info;
            }
        }
        sums
    }

    /// Counts operations under `phase` from now on.
    pub(super) fn enter(&self, phase: Phase) {
        self.with(|state| state.phase = phase);
    }

    /// When operations succeeded, in order.
    pub(super) fn succeeded_ns(&self) -> Vec<u64> {
        self.with(|state| state.succeeded_ns.clone())
    }

    /// Takes the operations that ended under load, in the order of their ends.
    pub(super) fn take_attempts(&self) -> Vec<Attempt> {
        self.with(|state| std::mem::take(&mut state.attempts))
    }

    /// The history up to some moment of now: whole records, with calls that are still open.
    ///
    /// # Errors
    /// The file cannot be read.
    pub(super) async fn so_far(&self) -> Result<Bytes, DiskError> {
        let written = self.with(|state| state.written);
        let length = usize::try_from(written).unwrap_or(usize::MAX);
        self.0.file.read_at(0, length).await
    }

    async fn write(&self) {
        let mut offset = 0;
        loop {
            let noted = self.0.noted.notified();
            let (bytes, closed) =
                self.with(|state| (std::mem::take(&mut state.pending), state.closed));
            if bytes.is_empty() {
                if closed {
                    break;
                }
                noted.await;
                continue;
            }
            let length = bytes.len() as u64;
            if let Err(error) = self.0.file.write_at(offset, vec![Bytes::from(bytes)]).await {
                self.with(|state| state.failed = Some(error));
                break;
            }
            offset += length;
            self.with(|state| state.written = offset);
        }
        if let Err(error) = self.0.file.sync().await {
            self.with(|state| state.failed = state.failed.take().or(Some(error)));
        }
        self.0.written.notify_one();
    }

    /// Writes what is left and returns the whole file.
    ///
    /// # Errors
    /// The file could not be written or read: there is no history to judge.
    pub(super) async fn finish(&self) -> Result<Bytes, DiskError> {
        self.with(|state| state.closed = true);
        self.0.noted.notify_one();
        self.0.written.notified().await;
        if let Some(error) = self.with(|state| state.failed.clone()) {
            return Err(error);
        }
        let length = usize::try_from(self.0.file.length().await?).unwrap_or(usize::MAX);
        self.0.file.read_at(0, length).await
    }
}
