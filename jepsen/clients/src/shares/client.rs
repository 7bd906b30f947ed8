//! [`ShareClient`]: performs the operations of one process, and says how each ended.
//!
//! Invariants: an operation of an owner succeeds only if the client still has that owner's lock; a
//! write that was sent and did not succeed has an unknown outcome.

use std::time::Duration;

use hedgerow_env::{BoxFuture, Instant};
use hedgerow_jepsen::history::Value;
use hedgerow_jepsen::run::{Client, Completion, Operation};

use super::failed::{Failed, STALE};
use super::local::{Local, LocalLock};
use super::nfs3::Nfs3;
use super::nfs4::Nfs4;
use super::record::{Record, decode, encode};
use super::server::Server;
use crate::iscsi::WrongAnswers;

/// Less than Hedgerow's NFSv4 lease of 60 s by any node's clock.
const ASSURED_TIME: Duration = Duration::from_secs(45);

/// How a host locks.
pub(super) enum Locker {
    /// It also reads and writes by NFSv4.1 under the lock.
    Nfs4(Box<Nfs4>),
    Nlm,
    /// The server has no locks.
    Tester(Option<LocalLock>),
}

pub(super) struct ShareClient {
    pub(super) server: Server,
    pub(super) file_count: usize,
    /// Only a host that locks by NFSv4.1 can be without it.
    pub(super) nfs3: Option<Nfs3>,
    pub(super) locker: Locker,
    pub(super) local: Local,
    /// When the last operation of an owner began that succeeded, and so renewed the lease.
    pub(super) confirmed: Instant,
    pub(super) wrong_answers: WrongAnswers,
}

impl ShareClient {
    fn path(&self) -> String {
        let protocol = match self.locker {
            Locker::Nfs4(_) => "NFSv4.1",
            Locker::Nlm => "NLM",
            Locker::Tester(_) => "NFSv3 without locks",
        };
        format!("{protocol} through {}", self.server.name)
    }

    fn nfs3(&mut self) -> &mut Nfs3 {
        self.nfs3
            .as_mut()
            .expect("a host without NFSv4.1 has NFSv3")
    }

    async fn call(&mut self, operation: &Operation) -> Result<Value, Failed> {
        let (function, argument) = (operation.function, &operation.argument);
        let strange = || Failed::Other(format!("a share has no {function} {argument}"));
        let record = operation.key.and_then(Record::of);
        let record = (record.filter(|record| record.file < self.file_count)).ok_or_else(strange)?;
        let (owner, rest) = argument.pair().unwrap_or((argument, &Value::Nil));
        let value = || rest.int().ok_or_else(strange);
        let Some(owner) = owner.int() else {
            if function != "write" {
                return self.read(record, false).await;
            }
            self.write(record, value()?, false).await?;
            return Ok(argument.clone());
        };
        let (began, mut answer) = (self.server.env.now(), argument.clone());
        match function {
            "lock" => {
                (self.lock(record, owner, rest.name() == Some("exclusive"))).await?;
                answer = Value::String(self.path());
            }
            "read" => answer = self.read(record, true).await?,
            "write" => self.write(record, value()?, true).await?,
            "unlock" => self.unlock(record, owner).await?,
            _ => return Err(strange()),
        }
        self.confirmed = began;
        Ok(answer)
    }

    async fn lock(&mut self, record: Record, owner: i64, is_exclusive: bool) -> Result<(), Failed> {
        match &mut self.locker {
            Locker::Nfs4(nfs4) => nfs4.lock(record, is_exclusive).await,
            Locker::Nlm => self.nfs3().lock(record, owner, is_exclusive).await,
            Locker::Tester(held) => {
                let lock = self.local.lock(record, is_exclusive);
                *held = Some(lock.ok_or(Failed::Denied("another owner holds the lock"))?);
                Ok(())
            }
        }
    }

    async fn unlock(&mut self, record: Record, owner: i64) -> Result<(), Failed> {
        self.confirm_nlm_lock(record).await?;
        match &mut self.locker {
            Locker::Nfs4(nfs4) => nfs4.unlock().await,
            Locker::Nlm => self.nfs3().unlock(record, owner).await,
            Locker::Tester(held) => {
                *held = None;
                Ok(())
            }
        }
    }

    /// Hedgerow stores the locks of NLM. Other servers lose them when they restart.
    async fn confirm_nlm_lock(&mut self, record: Record) -> Result<(), Failed> {
        match self.locker {
            Locker::Nlm if self.server.is_foreign => self.nfs3().confirm_lock(record).await,
            _ => Ok(()),
        }
    }

    async fn read(&mut self, record: Record, is_locked: bool) -> Result<Value, Failed> {
        if is_locked {
            self.confirm_nlm_lock(record).await?;
        }
        let ended = self.local.writes_ended(record);
        let bytes = match (&mut self.locker, self.nfs3.is_some()) {
            (Locker::Nfs4(nfs4), _) if is_locked => nfs4.read().await?,
            (Locker::Nfs4(nfs4), false) => nfs4.read_unlocked(record).await?,
            _ => self.nfs3().read(record).await?,
        };
        match self.server.is_foreign && self.local.was_written_since(record, ended) {
            true => Err(Failed::Denied("discarded, since it overlapped a write")),
            false => Ok(decode(&bytes)),
        }
    }

    async fn write(&mut self, record: Record, value: i64, is_locked: bool) -> Result<(), Failed> {
        if is_locked {
            self.confirm_nlm_lock(record).await?;
        }
        let (contents, _writing) = (encode(value), self.local.begin_write(record));
        match (&mut self.locker, self.nfs3.is_some()) {
            (Locker::Nfs4(nfs4), _) if is_locked => nfs4.write(&contents).await,
            (Locker::Nfs4(nfs4), false) => nfs4.write_unlocked(record, &contents).await,
            _ => self.nfs3().write(record, &contents).await,
        }
    }

    /// Releases what earlier clients of this host have left at the server.
    pub(super) async fn release(mut self) {
        match self.locker {
            Locker::Nfs4(nfs4) => nfs4.destroy().await,
            Locker::Nlm => self.nfs3().release_stale_locks().await,
            Locker::Tester(_) => {}
        }
    }

    /// Describes a failure, and records it if it is a defect.
    fn explain(&self, operation: &Operation, failed: &Failed) -> String {
        let silence = self.server.env.now().since(self.confirmed);
        let (text, is_defect) = match failed {
            Failed::Status(STALE) => {
                let text = "the handle of a file that nobody removed is stale";
                (text.to_owned(), true)
            }
            // Any server may revoke a lock, as long as it tells the client (RFC 8881 8.5).
            Failed::LockLost(status) if !self.server.is_foreign => {
                let seconds = silence.as_secs_f64();
                let text = format!(
                    "the server dropped a lock {seconds:.1} s after its lease of 60 s was renewed \
                     (status {status})"
                );
                (text, silence < ASSURED_TIME)
            }
            other => (other.to_string(), matches!(other, Failed::Malformed(_))),
        };
        if is_defect {
            let (function, argument) = (operation.function, &operation.argument);
            let (key, path) = (operation.key.unwrap_or_default(), self.path());
            (self.wrong_answers).add(format!("key {key}, :{function} {argument}, {path}: {text}"));
        }
        text
    }
}

impl Client for ShareClient {
    fn perform<'a>(&'a mut self, operation: &'a Operation) -> BoxFuture<'a, Completion> {
        Box::pin(async move {
            let failed = match self.call(operation).await {
                Ok(answer) => return Completion::Ok(answer),
                Err(failed) => failed,
            };
            let text = self.explain(operation, &failed);
            match (failed, operation.function) {
                (Failed::Denied(_), _) | (Failed::Grace, "lock") | (_, "read") => {
                    Completion::Fail(text)
                }
                _ => Completion::Unknown(text),
            }
        })
    }
}
