//! Looks up host names, so that a slow or failing resolver does not cost a connection.
//!
//! Invariants: one look-up per name runs at a time, in a task of its own, and its answer is kept
//! even if every caller has given up; while there is an earlier answer nobody waits longer than
//! [`STALE_AFTER`] for a new one. An outdated address is harmless: the handshake checks who answers.
//! Does not: honour DNS lifetimes. Every use after [`FRESH_FOR`] asks the system again.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::Shared;
use hedgerow_env::{BoxFuture, NetworkError};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

/// An answer is reused this long: from a look-up to the connection attempts that follow it.
const FRESH_FOR: Duration = Duration::from_secs(1);
/// When a look-up has taken this long, the previous answer is used instead.
const STALE_AFTER: Duration = Duration::from_millis(200);
/// Names remembered; more than a cluster has nodes. Beyond it all are forgotten.
const NAMES_MAX: usize = 4096;

type Answer = Result<Vec<SocketAddr>, NetworkError>;
/// Turns `host:port` into addresses.
type LookUp = dyn Fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> + Send + Sync;

#[derive(Default)]
struct Name {
    /// The last addresses found, and when.
    known: Option<(Vec<SocketAddr>, Instant)>,
    /// The look-up that runs, and since when.
    running: Option<(Shared<BoxFuture<'static, Answer>>, Instant)>,
}

/// The resolver of one network; clones share what it knows.
#[derive(Clone)]
pub(super) struct Resolver {
    look_up: Arc<LookUp>,
    names: Arc<Mutex<BTreeMap<String, Name>>>,
}

impl std::fmt::Debug for Resolver {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Resolver")
    }
}

impl Resolver {
    /// One that asks the operating system.
    pub(super) fn system() -> Self {
        Self::new(Arc::new(|address| {
            Box::pin(async { Ok(tokio::net::lookup_host(address).await?.collect()) })
        }))
    }

    pub(super) fn new(look_up: Arc<LookUp>) -> Self {
        Self {
            look_up,
            names: Arc::default(),
        }
    }

    fn names(&self) -> MutexGuard<'_, BTreeMap<String, Name>> {
        self.names.lock().expect("no panic under this lock")
    }

    /// The distinct addresses of `host:port`, at least one, in the system's order of preference.
    pub(super) async fn resolve(&self, address: &str) -> Answer {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let (known, (answer, began)) = {
            let mut names = self.names();
            if names.len() >= NAMES_MAX && !names.contains_key(address) {
                names.clear();
            }
            let name = names.entry(address.to_owned()).or_default();
            if let Some((addresses, at)) = &name.known
                && at.elapsed() < FRESH_FOR
            {
                return Ok(addresses.clone());
            }
            let begin = || (self.begin(address), Instant::now());
            (
                name.known.clone(),
                name.running.get_or_insert_with(begin).clone(),
            )
        };
        let Some((stale, _)) = known else {
            return answer.await;
        };
        match timeout_at(began + STALE_AFTER, answer).await {
            Ok(Ok(addresses)) => Ok(addresses),
            Ok(Err(_)) | Err(_) => Ok(stale),
        }
    }

    fn begin(&self, address: &str) -> Shared<BoxFuture<'static, Answer>> {
        let (this, address) = (self.clone(), address.to_owned());
        let answer: BoxFuture<'static, Answer> = Box::pin(async move {
            let answer = usable(&address, (this.look_up)(address.clone()).await);
            if let Some(name) = this.names().get_mut(&address) {
                name.running = None;
                if let Ok(addresses) = &answer {
                    name.known = Some((addresses.clone(), Instant::now()));
                }
            }
            answer
        });
        let answer = answer.shared();
        drop(Handle::current().spawn(answer.clone()));
        answer
    }
}

fn usable(address: &str, found: io::Result<Vec<SocketAddr>>) -> Answer {
    let bad = |reason: String| NetworkError::BadAddress {
        address: address.to_owned(),
        reason,
    };
    let mut distinct = Vec::new();
    for candidate in found.map_err(|error| bad(error.to_string()))? {
        if !distinct.contains(&candidate) {
            distinct.push(candidate);
        }
    }
    if distinct.is_empty() {
        return Err(bad("resolves to no address".to_owned()));
    }
    Ok(distinct)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU16, Ordering};

    use tokio::time::{sleep, timeout};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Takes 5 s, and answers with the number of the look-up as the port; the third one fails.
    fn slow() -> Resolver {
        let count = AtomicU16::new(0);
        Resolver::new(Arc::new(move |_| {
            let number = count.fetch_add(1, Ordering::Relaxed) + 1;
            Box::pin(async move {
                sleep(5 * SECOND).await;
                if number == 3 {
                    return Err(io::Error::other("temporary failure"));
                }
                Ok(vec![SocketAddr::from(([127, 0, 0, 1], number))])
            })
        }))
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_resolver_delays_only_the_first_connection() {
        let resolver = slow();
        let port = async || {
            let answer = timeout(SECOND / 2, resolver.resolve("node:1")).await;
            answer.ok().map(|addresses| addresses.unwrap()[0].port())
        };
        assert_eq!((port().await, port().await), (None, None));
        sleep(10 * SECOND).await;
        assert_eq!(port().await, Some(1), "the abandoned look-up went on");
        sleep(10 * SECOND).await;
        assert_eq!(port().await, Some(2), "a changed address is picked up");
        sleep(10 * SECOND).await;
        assert_eq!(port().await, Some(2), "a failure keeps the last answer");
    }
}
