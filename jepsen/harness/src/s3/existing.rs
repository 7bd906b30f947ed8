//! The workload `s3` on a bucket that exists already, at any service.
//!
//! Invariant: only keys below the given prefix are written or deleted, and only the workload's own.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use hedgerow_backup::{S3Client, S3ClientError, Target};
use hedgerow_env::{Env, event};
use hedgerow_jepsen::history::Value;
use hedgerow_jepsen::run::Operation;
use hedgerow_protocol::S3Access;

use super::{ASK_PAUSE, S3Clients, body, etag};

/// The object with which a service's features are tried.
const PROBE: &str = "probe";
/// For one request before or after the test.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The service may be recovering from the last fault.
const REMOVE_TIME: Duration = Duration::from_secs(90);

/// What not every S3 service has.
#[derive(Clone, Copy)]
pub(crate) struct Features {
    /// An ETag is the MD5 of the body, so a listing shows values.
    etags: bool,
    /// PUT heeds `If-Match`.
    conditions: bool,
}

impl Features {
    pub(crate) const ALL: Self = Self {
        etags: true,
        conditions: true,
    };

    /// A plain operation in the place of one that the service cannot perform.
    pub(crate) fn substitute(self, operation: &Operation) -> Option<Operation> {
        let (function, argument) = match operation.function {
            "list" if !self.etags => ("read", Value::Nil),
            "cas" if !self.conditions => ("write", operation.argument.pair()?.1.clone()),
            _ => return None,
        };
        let key = operation.key.or(Some(0));
        Some(Operation {
            function,
            key,
            argument,
        })
    }
}

impl S3Clients {
    /// Clients of `BUCKET[/PREFIX]` at each of `endpoints`.
    pub(crate) fn at(
        env: &Env,
        path: &str,
        endpoints: &[String],
        access: &S3Access,
        is_foreign: bool,
    ) -> anyhow::Result<Self> {
        let target = |endpoint: &String| {
            let mut access = access.clone();
            access.endpoint = Some(endpoint.clone());
            Target::new(&format!("s3://{path}"), Some(access))
        };
        Ok(Self {
            env: env.clone(),
            targets: endpoints.iter().map(target).collect::<Result<_, _>>()?,
            values: Arc::default(),
            is_foreign,
        })
    }

    fn plain(&self, at: usize) -> S3Client {
        let target = &self.targets[at % self.targets.len()];
        S3Client::new(self.env.clone(), target).expect("the targets are buckets")
    }

    async fn timed<T>(
        &self,
        request: impl Future<Output = Result<T, S3ClientError>>,
    ) -> Result<T, S3ClientError> {
        let late = |_| S3ClientError::Unknown("no answer".to_owned());
        (self.env.timeout(REQUEST_TIMEOUT, request).await).map_err(late)?
    }

    /// Lists the bucket at every endpoint.
    pub(crate) async fn reach(&self) -> anyhow::Result<()> {
        for (at, target) in self.targets.iter().enumerate() {
            let listed = self.timed(self.plain(at).list()).await;
            listed.with_context(|| format!("listing {target} at endpoint {}", at + 1))?;
        }
        Ok(())
    }

    /// Tries the service's features on one object.
    pub(crate) async fn probe(&self) -> anyhow::Result<Features> {
        let (client, own) = (self.plain(0), etag(&body(1)));
        let put = self.timed(client.put(PROBE, body(1), None)).await;
        put.with_context(|| format!("writing to {}", self.targets[0]))?;
        let listed = self.timed(client.list()).await?;
        let etags = listed.iter().all(|(_, listed)| *listed == own);
        let wrong = etag(&body(2));
        let refused = self.timed(client.put(PROBE, body(1), Some(&wrong))).await;
        let conditions =
            etags && matches!(refused, Err(S3ClientError::Answered { status: 412, .. }));
        self.timed(client.delete(PROBE))
            .await
            .context("deleting an object")?;
        let lacks = match (etags, conditions) {
            (false, _) => "ETags are not MD5 sums: testing without listings and conditional writes",
            (true, false) => "PUT does not heed If-Match: testing without conditional writes",
            (true, true) => return Ok(Features::ALL),
        };
        event!(self.env, Warn, "jepsen", "{lacks}");
        Ok(Features { etags, conditions })
    }

    /// Deletes the objects of a test with so many `keys`.
    pub(crate) async fn remove(&self, keys: u32) -> anyhow::Result<()> {
        let (mut client, mut at) = (self.plain(0), 0);
        for key in (0..keys).map(|key| key.to_string()).chain([PROBE.into()]) {
            let give_up = self.env.now() + REMOVE_TIME;
            loop {
                match self.timed(client.delete(&key)).await {
                    Ok(()) | Err(S3ClientError::Answered { status: 404, .. }) => break,
                    Err(error) => {
                        let is_final = matches!(error, S3ClientError::Answered { status: 403, .. });
                        if is_final || self.env.now() >= give_up {
                            let place = &self.targets[0];
                            return Err(anyhow!("objects may be left below {place}/: {error}"));
                        }
                    }
                }
                self.env.sleep(ASK_PAUSE).await;
                at += 1;
                client = self.plain(at);
            }
        }
        Ok(())
    }
}
