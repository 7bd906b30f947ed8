//! [`Cache`]: recent answers of the root, by name.
//!
//! Invariants: an answer is used for [`AGE_MAX`] after its question was sent; that a name does not
//! exist is never cached; look-ups of uncached names are paced, and cannot delay those of cached ones.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{Env, Instant};
use hedgerow_protocol::ObjectError;

/// A deleted key or a former owner is honoured for this long at most.
const AGE_MAX: Duration = hedgerow_namespace::OWNER_CACHE_TIME;
/// Names that are remembered; a few MiB.
const NAMES_MAX: usize = 4096;
/// Time between look-ups of uncached names, which any client can cause: 500 a second.
const MISS_GAP: Duration = Duration::from_millis(2);
/// So much of that rate may be used at once.
const MISS_BURST: Duration = Duration::from_millis(200);
/// A look-up that would wait longer for its turn is refused.
const MISS_WAIT_MAX: Duration = Duration::from_secs(2);

struct Entry<T> {
    asked: Instant,
    value: Arc<T>,
    /// Held by whoever asks again, so that the others share the answer.
    refreshing: Arc<tokio::sync::Mutex<()>>,
}

struct State<T> {
    entries: BTreeMap<String, Entry<T>>,
    /// When the misses so far are paid for.
    paid_at: Instant,
}

pub(super) struct Cache<T> {
    env: Env,
    state: Mutex<State<T>>,
}

impl<T> Cache<T> {
    pub(super) fn new(env: Env) -> Self {
        let state = Mutex::new(State {
            entries: BTreeMap::new(),
            paid_at: Instant::default(),
        });
        Self { env, state }
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().expect("no panic under this lock")
    }

    pub(super) fn forget(&self, name: &str) {
        self.state().entries.remove(name);
    }

    /// The value of `name`. `ask` is run unless a recent one is known.
    pub(super) async fn get(
        &self,
        name: &str,
        ask: impl Future<Output = Result<Option<T>, ObjectError>>,
    ) -> Result<Option<Arc<T>>, ObjectError> {
        let began = self.env.now();
        let recent = || {
            let state = self.state();
            let entry = state.entries.get(name);
            let entry = entry.filter(|entry| began.since(entry.asked) < AGE_MAX);
            entry.map(|entry| Arc::clone(&entry.value))
        };
        if let Some(value) = recent() {
            return Ok(Some(value));
        }
        let refreshing = (self.state().entries.get(name)).map(|one| Arc::clone(&one.refreshing));
        let _turn = match &refreshing {
            // If the root is slow, each asks for itself rather than wait for all before it.
            Some(turn) => self.env.timeout(AGE_MAX, turn.lock()).await.ok(),
            None => self.pace().await.map(|()| None)?,
        };
        if let Some(value) = recent() {
            return Ok(Some(value));
        }
        self.ask(name, ask).await
    }

    /// As [`Cache::get`], but always runs `ask`.
    pub(super) async fn renew(
        &self,
        name: &str,
        ask: impl Future<Output = Result<Option<T>, ObjectError>>,
    ) -> Result<Option<Arc<T>>, ObjectError> {
        self.pace().await?;
        self.ask(name, ask).await
    }

    async fn ask(
        &self,
        name: &str,
        ask: impl Future<Output = Result<Option<T>, ObjectError>>,
    ) -> Result<Option<Arc<T>>, ObjectError> {
        let asked = self.env.now();
        let value = ask.await?.map(Arc::new);
        match &value {
            Some(value) => self.keep(name, asked, Arc::clone(value)),
            None => self.forget(name),
        }
        Ok(value)
    }

    async fn pace(&self) -> Result<(), ObjectError> {
        let now = self.env.now();
        let wait = {
            let mut state = self.state();
            let wait = state.paid_at.since(now).saturating_sub(MISS_BURST);
            if wait > MISS_WAIT_MAX {
                return Err(ObjectError::Busy);
            }
            state.paid_at = state.paid_at.max(now) + MISS_GAP;
            wait
        };
        if !wait.is_zero() {
            self.env.sleep(wait).await;
        }
        Ok(())
    }

    fn keep(&self, name: &str, asked: Instant, value: Arc<T>) {
        let entries = &mut self.state().entries;
        if let Some(entry) = entries.get_mut(name) {
            if entry.asked <= asked {
                (entry.asked, entry.value) = (asked, value);
            }
            return;
        }
        if entries.len() >= NAMES_MAX {
            let oldest = entries.iter().min_by_key(|(_, entry)| entry.asked);
            let oldest = oldest.map(|(name, _)| name.clone()).unwrap_or_default();
            entries.remove(&oldest);
        }
        let entry = Entry {
            asked,
            value,
            refreshing: Arc::default(),
        };
        entries.insert(name.to_owned(), entry);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::{join, join_all};
    use hedgerow_net::testing::MemoryNetwork;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_value_is_kept_for_a_second_and_its_absence_never() {
        let env = MemoryNetwork::new(1).env();
        let cache = Cache::new(env.clone());
        let get = async |answer: Option<u8>| {
            let found = cache.get("name", async { Ok(answer) }).await;
            found.unwrap().map(|value| *value)
        };
        assert_eq!((get(None).await, get(Some(1)).await), (None, Some(1)));
        assert_eq!(get(None).await, Some(1));
        env.sleep(AGE_MAX).await;
        assert_eq!(get(None).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_unknown_names_is_cut_off_and_delays_no_known_one() {
        let env = MemoryNetwork::new(1).env();
        let cache = Cache::new(env.clone());
        cache.get("known", async { Ok(Some(1)) }).await.unwrap();
        env.sleep(AGE_MAX).await;
        let began = env.now();
        let flood = join_all((0..3000).map(|_| cache.get("unknown", async { Ok(None) })));
        let known = async {
            let found = cache.get("known", async { Ok(Some(2)) }).await;
            (found, env.now().since(began))
        };
        let (flood, known) = join(flood, known).await;
        assert_eq!(known, (Ok(Some(Arc::new(2))), Duration::ZERO));
        assert_eq!(flood.iter().filter(|one| one.is_ok()).count(), 1101);
    }
}
