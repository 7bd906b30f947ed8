//! [`ShareClient`]: performs the operations of one process, and says how each ended.
//!
//! Invariants: an operation of an owner succeeds only if the client still has that owner's lock; a
//! write that did not succeed has an unknown outcome.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{BoxFuture, Env, Instant};
use hedgerow_jepsen::history::Value;
use hedgerow_jepsen::run::{Client, Completion, Operation};
use hedgerow_namespace::files::FileHandle;

use super::Failed;
use super::nfs3::Nfs3;
use super::nfs4::Nfs4;
use super::record::{Record, decode, encode};
use crate::iscsi::WrongAnswers;

/// Less than NFSv4's lease of 60 s by any node's clock.
const ASSURED_TIME: Duration = Duration::from_secs(45);

pub(super) struct ShareClient {
    pub(super) env: Env,
    /// The name of the node that it mounts through.
    pub(super) node: String,
    pub(super) files: Arc<[FileHandle]>,
    /// If it has this, it locks by it, and reads and writes by it under a lock.
    pub(super) nfs4: Option<Nfs4>,
    pub(super) nfs3: Nfs3,
    /// When the last operation of an owner began that succeeded, and so renewed the lease.
    pub(super) confirmed: Instant,
    pub(super) wrong_answers: WrongAnswers,
}

impl ShareClient {
    fn path(&self) -> String {
        let protocol = self.nfs4.as_ref().map_or("NLM", |_| "NFSv4.1");
        format!("{protocol} through {}", self.node)
    }

    async fn call(&mut self, operation: &Operation) -> Result<Value, Failed> {
        let (function, argument) = (operation.function, &operation.argument);
        let strange = || Failed::Other(format!("a share has no {function} {argument}"));
        let record = operation.key.and_then(|key| Record::of(&self.files, key));
        let record = record.ok_or_else(strange)?;
        let (owner, rest) = argument.pair().unwrap_or((argument, &Value::Nil));
        let (nfs3, began) = (&mut self.nfs3, self.env.now());
        let Some(owner) = owner.int() else {
            return Ok(decode(&nfs3.read(record).await?));
        };
        let is_exclusive = rest.name() == Some("exclusive");
        let contents = || rest.int().map(encode).ok_or_else(strange);
        let mut answer = argument.clone();
        match (function, &mut self.nfs4) {
            ("lock", Some(nfs4)) => nfs4.lock(record, is_exclusive).await?,
            ("lock", None) => nfs3.lock(record, owner, is_exclusive).await?,
            ("read", Some(nfs4)) => answer = decode(&nfs4.read().await?),
            ("read", None) => answer = decode(&nfs3.read(record).await?),
            ("write", Some(nfs4)) => nfs4.write(&contents()?).await?,
            ("write", None) => nfs3.write(record, contents()?).await?,
            ("unlock", Some(nfs4)) => nfs4.unlock().await?,
            ("unlock", None) => nfs3.unlock(record, owner).await?,
            _ => return Err(strange()),
        }
        self.confirmed = began;
        Ok(match function {
            "lock" => Value::String(self.path()),
            _ => answer,
        })
    }

    /// Describes a failure, and records it if it is a defect.
    fn explain(&self, operation: &Operation, failed: Failed) -> String {
        let silence = self.env.now().since(self.confirmed);
        let (text, is_defect) = match failed {
            Failed::Denied(why) => (why.to_owned(), false),
            Failed::Other(text) => (text, false),
            Failed::Malformed(error) => (format!("a malformed reply: {error}"), true),
            Failed::LockLost(status) => {
                let seconds = silence.as_secs_f64();
                let text = format!(
                    "the server dropped a lock {seconds:.1} s after its lease of 60 s was renewed \
                     (status {status})"
                );
                (text, silence < ASSURED_TIME)
            }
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
            let is_denied = matches!(failed, Failed::Denied(_));
            let text = self.explain(operation, failed);
            match is_denied || operation.function == "read" {
                true => Completion::Fail(text),
                false => Completion::Unknown(text),
            }
        })
    }
}
