//! Clients of the workload `s3`: each register is an object, and each client stays with one node.
//!
//! Invariants: no request is repeated; a body is a function of its value, so a torn or damaged one
//! reads as a value that nobody wrote; a refusal, or Hedgerow's 503, counts as "did not happen".

mod existing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use hedgerow_backup::{S3_REGION_DEFAULT, S3Client, S3ClientError, Target};
use hedgerow_env::{BoxFuture, Env};
use hedgerow_jepsen::corruption::{Corruption, Source};
use hedgerow_jepsen::history::Value;
use hedgerow_jepsen::run::{Client, Completion, Operation};
use hedgerow_net::{Rpc, admin};
use hedgerow_protocol::{
    AdminReply, AdminRequest, BucketRequest, Extensions, NewAccessKey, NewBucket,
    OBJECT_PIECE_BYTES, S3Access, S3Secret, access_key_id,
};
use md5::{Digest as _, Md5};

pub(crate) use self::existing::Features;

const BUCKET: &str = "jepsen";
/// Copies of each object, where there are nodes for them.
const REPLICATION_FACTOR: u16 = 3;
/// A cluster that has just formed may not have reached its feature level yet.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);
const ASK_PAUSE: Duration = Duration::from_millis(250);
/// One value in so many has a body that is staged in pieces.
const STAGED_ONE_IN: u64 = 100;
/// A corrupt body is compared with at most so many writes.
const SOURCES_MAX: usize = 8;

/// What the clients of a test have in common.
pub(crate) struct S3Clients {
    env: Env,
    targets: Vec<Target>,
    /// The values that were offered, by their bodies' ETags.
    values: Arc<Mutex<BTreeMap<String, i64>>>,
    /// The service is another vendor's, whose 503 may follow a change.
    is_foreign: bool,
}

struct Registers {
    is_foreign: bool,
    client: S3Client,
    values: Arc<Mutex<BTreeMap<String, i64>>>,
}

impl S3Clients {
    /// Creates the bucket and an access key through the node at `address`.
    pub(crate) async fn prepare(
        env: &Env,
        (rpc, address): (&Rpc, &str),
        endpoints: &[String],
        services: hedgerow_jepsen_clients::Services,
    ) -> anyhow::Result<Self> {
        let mut random = env.random("s3-key");
        let mut bucket = NewBucket {
            nonce: random.bits(),
            name: BUCKET.into(),
            ..NewBucket::default()
        };
        let copies = endpoints.len().min(REPLICATION_FACTOR.into());
        bucket.settings.policy.replication_factor = u8::try_from(copies).ok();
        bucket.settings.set_services(&services.edit());
        // So that a fault on any node may meet its copies.
        bucket.settings.data_centres = Some(Vec::new());
        let secret = format!("{:020}{:020}", random.bits(), random.bits());
        let key = NewAccessKey {
            name: BUCKET.into(),
            secret: secret.clone(),
            tenant: None,
            class: None,
            read_only: false,
            replace: false,
            seen: 0,
            extensions: Extensions::default(),
        };
        let created = insist(env, (rpc, address), BucketRequest::Create(Box::new(bucket)));
        created.await.context("creating the bucket")?;
        let created = insist(env, (rpc, address), BucketRequest::CreateKey(Box::new(key)));
        created.await.context("creating the access key")?;
        let access = S3Access {
            region: S3_REGION_DEFAULT.into(),
            access_key_id: access_key_id(&secret),
            secret_access_key: S3Secret(secret),
            ..S3Access::default()
        };
        let urls = Vec::from_iter(
            endpoints
                .iter()
                .map(|endpoint| format!("http://{endpoint}")),
        );
        Self::at(env, BUCKET, &urls, &access, false)
    }

    /// A new client for `process`: processes are spread over the nodes.
    pub(crate) fn client(&self, process: u64) -> Box<dyn Client> {
        let at = usize::try_from(process % self.targets.len() as u64).expect("few nodes");
        let client = S3Client::new(self.env.clone(), &self.targets[at]);
        Box::new(Registers {
            is_foreign: self.is_foreign,
            client: client.expect("the targets are buckets"),
            values: Arc::clone(&self.values),
        })
    }
}

async fn insist(
    env: &Env,
    (rpc, address): (&Rpc, &str),
    request: BucketRequest,
) -> anyhow::Result<()> {
    let (request, give_up) = (AdminRequest::Buckets(request), env.now() + PREPARE_TIMEOUT);
    loop {
        match admin::ask(rpc, address, &request).await {
            Ok(AdminReply::Buckets(_)) => return Ok(()),
            other if env.now() >= give_up => bail!("{other:?}"),
            _ => env.sleep(ASK_PAUSE).await,
        }
    }
}

/// The value's line, repeated up to a few blocks.
fn body(value: i64) -> Bytes {
    let line = format!("{value}\n");
    let lines = match value.unsigned_abs() {
        number if number.is_multiple_of(STAGED_ONE_IN) => OBJECT_PIECE_BYTES / line.len() + 1,
        number => 1 + usize::try_from(number % 97 * 31).expect("small"),
    };
    line.repeat(lines).into()
}

fn etag(body: &[u8]) -> String {
    format!("{:032x}", u128::from_be_bytes(Md5::digest(body).into()))
}

/// Describes a body that no write has, by the `offered` values that its lines spell.
fn corruption(found: &[u8], offered: &BTreeSet<i64>) -> Corruption {
    let mut lines = BTreeMap::<i64, usize>::new();
    for line in found.split(|byte| *byte == b'\n') {
        let value = str::from_utf8(line).ok().and_then(|line| line.parse().ok());
        if let Some(value) = value.filter(|value| offered.contains(value)) {
            *lines.entry(value).or_default() += 1;
        }
    }
    let mut values = Vec::from_iter(lines);
    values.sort_by_key(|(_, lines)| std::cmp::Reverse(*lines));
    let write = |(value, _): (i64, usize)| Source::write(value, body(value));
    let writes = values.into_iter().take(SOURCES_MAX).map(write);
    let sources = Vec::from_iter(writes.chain([Source::zeros(found.len())]));
    Corruption::describe(found, 0, &sources)
}

impl Registers {
    fn values(&self) -> MutexGuard<'_, BTreeMap<String, i64>> {
        self.values.lock().expect("no panic under this lock")
    }

    /// The value whose body has this ETag in a listing.
    fn listed(&self, etag: &str) -> Value {
        let text = || format!("the listing has the ETag {etag:?}, which no written body has");
        let known = self.values().get(etag).copied();
        known.map_or_else(|| Corruption::unseen(text()).into_value(), Value::Int)
    }

    /// The value that has this body.
    fn value(&self, found: &[u8]) -> Value {
        let (etag, values) = (etag(found), self.values());
        match values.get(&etag) {
            Some(value) => Value::Int(*value),
            None => corruption(found, &values.values().copied().collect()).into_value(),
        }
    }

    async fn put(&self, key: &str, from: Option<i64>, to: i64) -> Result<(), S3ClientError> {
        let (from, contents) = (from.map(|from| etag(&body(from))), body(to));
        self.values().insert(etag(&contents), to);
        self.client.put(key, contents, from.as_deref()).await
    }

    async fn call(&self, operation: &Operation) -> Result<Value, S3ClientError> {
        let (key, argument) = (operation.key.unwrap_or(0).to_string(), &operation.argument);
        let pair = (argument.pair()).and_then(|(from, to)| from.int().zip(to.int()));
        match (operation.function, argument.int(), pair) {
            ("write", Some(to), _) => self.put(&key, None, to).await?,
            ("cas", _, Some((from, to))) => self.put(&key, Some(from), to).await?,
            ("read", ..) => {
                return match self.client.get(&key).await {
                    Err(S3ClientError::Answered { code, .. }) if code == "NoSuchKey" => {
                        Ok(Value::Nil)
                    }
                    read => read.map(|contents| self.value(&contents)),
                };
            }
            ("list", ..) => {
                let entry = |(key, etag): (String, String)| {
                    let key = key.parse().map_or(Value::String(key), Value::Int);
                    (key, self.listed(&etag))
                };
                let listed = self.client.list().await?;
                return Ok(Value::Map(listed.into_iter().map(entry).collect()));
            }
            (other, ..) => return Err(S3ClientError::NotSent(format!("S3 has no {other}"))),
        }
        Ok(argument.clone())
    }
}

impl Client for Registers {
    fn perform<'a>(&'a mut self, operation: &'a Operation) -> BoxFuture<'a, Completion> {
        Box::pin(async move {
            let error = match self.call(operation).await {
                Ok(answer) => return Completion::Ok(answer),
                Err(error) => error,
            };
            let is_refused = match error {
                S3ClientError::NotSent(_) => true,
                S3ClientError::Answered {
                    status: 408 | 503, ..
                } => !self.is_foreign,
                S3ClientError::Answered { status, .. } => matches!(status, 400..500),
                S3ClientError::Unknown(_) => false,
            };
            match is_refused || matches!(operation.function, "read" | "list") {
                true => Completion::Fail(error.to_string()),
                false => Completion::Unknown(error.to_string()),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_corrupt_body_is_described_by_its_write() {
        let mut found = body(12).to_vec();
        found[301] ^= 1;
        let text = corruption(&found, &BTreeSet::from([12, 13])).text.unwrap();
        let said = "the write of 12, except for the byte at offset 301: read 33 instead of 32";
        assert!(text.ends_with(said), "{text}");
    }
}
