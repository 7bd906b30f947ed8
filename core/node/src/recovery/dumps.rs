//! [`Dumps`]: the dumps of this node's replicas that backups of the metadata are reading.
//!
//! Invariant: a dump has everything that was acknowledged before it began, so only a leader makes one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{ClusterId, Env, GroupId, Instant, WallTime};
use hedgerow_pages::host::PagesHost;
use hedgerow_pages::repair::Dump;
use hedgerow_protocol::{DumpCursor, DumpPage};

/// A dump that nobody has asked for in so long is dropped.
const IDLE: Duration = Duration::from_secs(120);
/// Each takes as much room as its state.
const DUMPS_MAX: usize = 4;
/// A request for a dump that is being made waits so long.
const POLL: Duration = Duration::from_millis(50);

struct Entry {
    taken: WallTime,
    used: Instant,
    /// `None` while it is being made.
    dump: Option<Result<Arc<Dump>, String>>,
}

/// By group and ticket.
#[derive(Clone, Default)]
pub(crate) struct Dumps(Arc<Mutex<BTreeMap<(GroupId, u64), Entry>>>);

impl Dumps {
    fn all(&self) -> MutexGuard<'_, BTreeMap<(GroupId, u64), Entry>> {
        self.0.lock().expect("no panic under this lock")
    }

    /// The page at `cursor`; `None` while the dump is being made.
    pub(crate) async fn page(
        &self,
        (env, cluster): (&Env, ClusterId),
        host: Arc<PagesHost>,
        cursor: DumpCursor,
    ) -> Result<Option<DumpPage>, String> {
        let (group, key) = (cursor.group, (cursor.group, cursor.ticket));
        if cursor.number == 0 && !self.all().contains_key(&key) {
            let replica = host.replica(group).ok_or("no replica runs here")?;
            (replica.linearize().await).map_err(|error| error.to_string())?;
            self.begin(env, host, key);
        }
        if self.all().get(&key).is_some_and(|it| it.dump.is_none()) {
            env.sleep(POLL).await;
        }
        let (taken, dump) = {
            let mut all = self.all();
            let entry = all.get_mut(&key).ok_or("the dump was dropped")?;
            entry.used = env.now();
            (entry.taken, entry.dump.clone().transpose()?)
        };
        let Some(dump) = dump else { return Ok(None) };
        Ok(Some(DumpPage {
            cluster,
            group,
            position: dump.position(),
            taken,
            number: cursor.number,
            rows: dump.page(cursor.number).await?,
        }))
    }

    fn begin(&self, env: &Env, host: Arc<PagesHost>, key: (GroupId, u64)) {
        let mut all = self.all();
        if all.contains_key(&key) {
            return;
        }
        // A backup reads one group after the other under one ticket.
        all.retain(|(_, ticket), _| *ticket != key.1);
        if all.len() >= DUMPS_MAX {
            let oldest = all.iter().min_by_key(|(_, it)| it.used).map(|it| *it.0);
            oldest.and_then(|oldest| all.remove(&oldest));
        }
        let entry = Entry {
            taken: env.cluster_time().estimate,
            used: env.now(),
            dump: None,
        };
        all.insert(key, entry);
        let (this, own) = (self.clone(), env.clone());
        env.spawn("dump", async move {
            let dump = host.dump(key.0, key.1).await.map(Arc::new);
            drop(host);
            if let Some(entry) = this.all().get_mut(&key) {
                entry.dump = Some(dump);
            }
            let is_used = |entry: &Entry| own.now().since(entry.used) < IDLE;
            while this.all().get(&key).is_some_and(is_used) {
                own.sleep(IDLE).await;
            }
            this.all().remove(&key);
        });
    }
}
