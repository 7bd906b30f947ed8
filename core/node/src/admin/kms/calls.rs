//! What a node with a proxy does with its key service when another node asks.
//!
//! Invariant: no answer holds an unwrapped key.

use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, stream};
use hedgerow_env::{BoxFuture, Env, KeyError, Secret};
use hedgerow_protocol::{KeyRing, KeyRingId, KmsAnswer, KmsCall, NodeKeys, RewrapProgress};
use hedgerow_proxy::{KeyRings, Proxy, RingError};

/// One call to the key service, as for an attach.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(3);
/// A step of rewrapping begins no ring after this long.
const STEP_TIME: Duration = Duration::from_secs(3);
/// Rings that are rewrapped at once. Attaches need the key service meanwhile.
const RINGS_AT_ONCE: usize = 4;
/// The context and the text of a probe.
const PROBE: &[u8] = b"hedgerow master key probe";

pub(super) async fn in_time<T>(
    env: &Env,
    call: BoxFuture<'_, Result<T, KeyError>>,
) -> Result<T, KeyError> {
    let late = format!("no answer within {} s", SERVICE_TIMEOUT.as_secs());
    let answer = env.timeout(SERVICE_TIMEOUT, call).await;
    answer.unwrap_or(Err(KeyError::Unavailable(late)))
}

pub(super) async fn unwrap(
    env: &Env,
    master: &str,
    context: &[u8],
    wrapped: &[u8],
) -> Result<Secret, KeyError> {
    in_time(env, env.key_service()?.unwrap(master, context, wrapped)).await
}

/// Returns only what it could unwrap again.
pub(super) async fn wrap(
    env: &Env,
    master: &str,
    context: &[u8],
    secret: &[u8],
) -> Result<Vec<u8>, KeyError> {
    let wrapped = in_time(env, env.key_service()?.wrap(master, context, secret)).await?;
    expect(secret, &unwrap(env, master, context, &wrapped).await?)?;
    Ok(wrapped)
}

fn expect(wrapped: &[u8], unwrapped: &Secret) -> Result<(), KeyError> {
    let text = "the key service unwraps other bytes than were wrapped";
    (unwrapped.expose() == wrapped)
        .then_some(())
        .ok_or_else(|| KeyError::WrongKey(text.into()))
}

/// Answers `call` on a node whose running proxy is `proxy`.
pub(crate) async fn answer_call(env: &Env, proxy: Option<Proxy>, call: KmsCall) -> KmsAnswer {
    let Ok(service) = env.key_service() else {
        return KmsAnswer::Keys(NodeKeys::NotConfigured);
    };
    let Some(rings) = proxy.as_ref().map(Proxy::key_rings) else {
        return KmsAnswer::Failed("its proxy is not running".into());
    };
    let answer = match call {
        KmsCall::Check {
            master,
            probe,
            rings: samples,
        } => Ok(KmsAnswer::Keys(NodeKeys::Checked {
            service: service.describe(),
            probe: check(env, (master, probe), &rings, &samples).await,
        })),
        KmsCall::Create { current } => {
            let creating = match &current {
                Some(current) => service.next_key(current),
                None => service.first_key(),
            };
            let created = in_time(env, creating).await;
            created.map(KmsAnswer::Created).map_err(RingError::from)
        }
        KmsCall::Rewrap { master } => rewrap(env, &rings, &master).await.map(KmsAnswer::Rewrapped),
    };
    answer.unwrap_or_else(|error| KmsAnswer::Failed(error.to_string()))
}

async fn check(
    env: &Env,
    (master, probe): (Option<String>, Option<Vec<u8>>),
    rings: &KeyRings,
    samples: &[KeyRing],
) -> Result<Vec<u8>, KeyError> {
    try_join_all(samples.iter().map(|ring| rings.try_unwrap(ring))).await?;
    match (master, probe) {
        (Some(master), Some(probe)) => {
            expect(PROBE, &unwrap(env, &master, PROBE, &probe).await?).map(|()| probe)
        }
        (Some(master), None) => wrap(env, &master, PROBE, PROBE).await,
        (None, _) => Ok(Vec::new()),
    }
}

/// One step. A ring that fails does not hold the others back.
async fn rewrap(env: &Env, rings: &KeyRings, master: &str) -> Result<RewrapProgress, RingError> {
    let end = env.now() + STEP_TIME;
    let one = |ring: KeyRing| async move {
        match env.now() < end {
            true => Some(rings.rewrap(&ring, master).await),
            false => None,
        }
    };
    let (mut progress, mut next) = (RewrapProgress::default(), Some(KeyRingId::default()));
    while let Some(after) = next {
        let mut page = rings.page(after).await?;
        (page.rings).retain(|ring| ring.master().is_some_and(|name| name != master));
        let results = stream::iter(page.rings).map(one).buffered(RINGS_AT_ONCE);
        for result in results.collect::<Vec<_>>().await {
            match result {
                Some(Ok(_)) => progress.rewrapped += 1,
                Some(Err(error)) => {
                    progress.left += 1;
                    progress.problem.get_or_insert(error.to_string());
                }
                None => progress.left += 1,
            }
        }
        next = page.next;
    }
    Ok(progress)
}
