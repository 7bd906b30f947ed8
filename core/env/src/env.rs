//! [`Env`]: one cheap, cloneable handle on all seams of one node.

use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Poll, Waker};
use std::time::Duration;

use crate::clock::WithLooks;
use crate::metrics::{Counter, Metrics, Unit};
use crate::{
    BoxFuture, ClientMemory, Clock, ClockReading, ClusterTime, Disk, Events, HaltReason, HostTls,
    InPhase, Instant, KeyError, KeyService, MemoryShare, Network, Phase, Random, Seeds, TaskHandle,
    Tasks, Tuning, WallTime, with_current_env,
};

/// The parts of an [`Env`].
pub struct EnvParts {
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Tasks.
    pub tasks: Arc<dyn Tasks>,
    /// Randomness.
    pub seeds: Arc<dyn Seeds>,
    /// Streams.
    pub network: Arc<dyn Network>,
    /// Files.
    pub disk: Arc<dyn Disk>,
    /// Logs.
    pub events: Arc<dyn Events>,
}

/// All seams of one node.
#[derive(Clone)]
pub struct Env(Arc<Inner>);

/// What every [`Env`] of one node shares.
struct Shared {
    metrics: Metrics,
    /// See [`Env::set_clock_readings`].
    readings: Mutex<Option<Vec<ClockReading>>>,
    host_tls: OnceLock<Arc<dyn HostTls>>,
}

struct Inner {
    parts: EnvParts,
    shared: Arc<Shared>,
    tuning: Tuning,
    client_memory: ClientMemory,
    key_service: Option<Arc<dyn KeyService>>,
    /// Indexed by [`Phase`], and registered on first use: phases begin on the data path.
    phase_counters: [OnceLock<Counter>; Phase::ALL.len()],
}

/// The deadline passed first. The outcome of what was awaited is unknown, not negative.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("deadline passed; the outcome is unknown")]
pub struct Elapsed;

impl Env {
    /// Joins the parts.
    #[must_use]
    pub fn new(parts: EnvParts) -> Self {
        let shared = Shared {
            metrics: Metrics::default(),
            readings: Mutex::new(Some(Vec::new())),
            host_tls: OnceLock::new(),
        };
        Self::tuned(parts, Arc::new(shared), Tuning::default(), None)
    }

    fn with_parts(&self, parts: EnvParts) -> Self {
        let (shared, memory) = (Arc::clone(&self.0.shared), self.0.client_memory.clone());
        let key_service = self.0.key_service.clone();
        Self::assemble(parts, shared, self.0.tuning, memory, key_service)
    }

    fn tuned(
        parts: EnvParts,
        shared: Arc<Shared>,
        tuning: Tuning,
        key_service: Option<Arc<dyn KeyService>>,
    ) -> Self {
        let share = tuning.share(MemoryShare::Clients);
        let memory = ClientMemory::new(Arc::clone(&parts.clock), share);
        Self::assemble(parts, shared, tuning, memory, key_service)
    }

    fn assemble(
        parts: EnvParts,
        shared: Arc<Shared>,
        tuning: Tuning,
        client_memory: ClientMemory,
        key_service: Option<Arc<dyn KeyService>>,
    ) -> Self {
        Self(Arc::new(Inner {
            parts,
            shared,
            tuning,
            client_memory,
            key_service,
            phase_counters: [const { OnceLock::new() }; Phase::ALL.len()],
        }))
    }

    /// The same seams but for the disk: a tester beside a simulated cluster keeps its files outside.
    #[must_use]
    pub fn with_disk(&self, disk: Arc<dyn Disk>) -> Self {
        let parts = EnvParts {
            disk,
            ..self.parts()
        };
        self.with_parts(parts)
    }

    /// The same seams but for the network, which may wrap this one's, as TLS does.
    #[must_use]
    pub fn with_network(&self, network: Arc<dyn Network>) -> Self {
        let parts = EnvParts {
            network,
            ..self.parts()
        };
        self.with_parts(parts)
    }

    /// The same seams for tasks some of whose alarms can wait for the next of these moments, so that many
    /// of them wake the process once ([`Env::next_look`]).
    #[must_use]
    pub fn with_looks(&self, looks: Duration) -> Self {
        let clock = Arc::clone(&self.0.parts.clock);
        let parts = EnvParts {
            clock: Arc::new(WithLooks { clock, looks }),
            ..self.parts()
        };
        self.with_parts(parts)
    }

    /// The same seams with other settings for speed and memory.
    #[must_use]
    pub fn with_tuning(&self, tuning: Tuning) -> Self {
        let (shared, key_service) = (Arc::clone(&self.0.shared), self.0.key_service.clone());
        Self::tuned(self.parts(), shared, tuning, key_service)
    }

    /// The same seams, and a key service.
    #[must_use]
    pub fn with_key_service(&self, service: Arc<dyn KeyService>) -> Self {
        let (shared, memory) = (Arc::clone(&self.0.shared), self.0.client_memory.clone());
        Self::assemble(self.parts(), shared, self.0.tuning, memory, Some(service))
    }

    /// The key service seam. Only a node with a proxy may use it.
    ///
    /// # Errors
    /// [`KeyError::NotConfigured`].
    pub fn key_service(&self) -> Result<&dyn KeyService, KeyError> {
        match &self.0.key_service {
            Some(service) => Ok(&**service),
            None => Err(KeyError::NotConfigured),
        }
    }

    /// Gives TLS to the gateways of every [`Env`] of this node. Only the first call has an effect.
    pub fn set_host_tls(&self, tls: Arc<dyn HostTls>) {
        self.0.shared.host_tls.get_or_init(|| tls);
    }

    /// The seam for TLS with hosts; `None` on a node without a certificate.
    #[must_use]
    pub fn host_tls(&self) -> Option<&dyn HostTls> {
        self.0.shared.host_tls.get().map(Arc::as_ref)
    }

    /// This node's settings for speed and memory.
    #[must_use]
    pub fn tuning(&self) -> &Tuning {
        &self.0.tuning
    }

    /// The budget of [`MemoryShare::Clients`]. Every [`Env`] derived from this one shares it, except
    /// one with another tuning.
    #[must_use]
    pub fn client_memory(&self) -> &ClientMemory {
        &self.0.client_memory
    }

    fn parts(&self) -> EnvParts {
        EnvParts {
            clock: Arc::clone(&self.0.parts.clock),
            tasks: Arc::clone(&self.0.parts.tasks),
            seeds: Arc::clone(&self.0.parts.seeds),
            network: Arc::clone(&self.0.parts.network),
            disk: Arc::clone(&self.0.parts.disk),
            events: Arc::clone(&self.0.parts.events),
        }
    }

    /// The first look at or after `deadline`; `deadline` itself where these tasks have none.
    #[must_use]
    pub fn next_look(&self, deadline: Instant) -> Instant {
        deadline.next_look(self.0.parts.clock.looks())
    }

    /// The present instant of this node's monotonic clock.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.0.parts.clock.now()
    }

    /// The wall time, as a label.
    #[must_use]
    pub fn wall(&self) -> WallTime {
        self.0.parts.clock.wall()
    }

    /// The wall time for decisions: that of a majority of the own clock and the other ones that
    /// were read. In a process that reads none, such as a command, it is the own clock's.
    #[must_use]
    pub fn cluster_time(&self) -> ClusterTime {
        let readings = self.0.shared.readings.lock().expect(READINGS);
        ClusterTime::of(self.wall(), self.now(), readings.as_deref())
    }

    /// Replaces the other clocks behind [`Env::cluster_time`], for every [`Env`] of this node.
    /// `None`: there are some, but none could be read.
    pub fn set_clock_readings(&self, readings: Option<Vec<ClockReading>>) {
        *self.0.shared.readings.lock().expect(READINGS) = readings;
    }

    /// Completes `duration` from now.
    pub fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.sleep_until(self.now() + duration)
    }

    /// Completes at or after `deadline`.
    pub fn sleep_until(&self, deadline: Instant) -> BoxFuture<'static, ()> {
        self.0.parts.clock.sleep_until(deadline)
    }

    /// Awaits `future` for at most `limit`; the future is dropped when the limit passes.
    ///
    /// # Errors
    /// [`Elapsed`]: the outcome is unknown.
    pub async fn timeout<F: Future>(
        &self,
        limit: Duration,
        future: F,
    ) -> Result<F::Output, Elapsed> {
        self.deadline(self.now() + limit, future).await
    }

    /// Awaits `future` until `deadline`; the future is dropped when it passes.
    ///
    /// # Errors
    /// [`Elapsed`]: the outcome is unknown.
    pub async fn deadline<F: Future>(
        &self,
        deadline: Instant,
        future: F,
    ) -> Result<F::Output, Elapsed> {
        let mut future = std::pin::pin!(future);
        let mut sleep = None;
        // A result that is there wins over the clock, and one that is there at once needs no timer.
        std::future::poll_fn(|context| {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                return Poll::Ready(Ok(output));
            }
            let sleep = sleep.get_or_insert_with(|| self.sleep_until(deadline));
            sleep.as_mut().poll(context).map(|()| Err(Elapsed))
        })
        .await
    }

    /// Completes once the other tasks that are ready have had a turn.
    pub fn yield_now(&self) -> BoxFuture<'static, ()> {
        self.0.parts.tasks.yield_now()
    }

    /// Spawns a named task of this node.
    pub fn spawn<F>(&self, name: &'static str, future: F) -> TaskHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0
            .parts
            .tasks
            .spawn(name, with_current_env(self.clone(), Box::pin(future)))
    }

    /// Runs `future` in a task of its own and awaits it. Once this was polled, `future` goes on to its
    /// end even if its caller is dropped (a deadline, a cancelled request): for what must not stop
    /// half-way.
    ///
    /// Never completes when the node stops meanwhile.
    pub async fn to_the_end<T, F>(&self, name: &'static str, future: F) -> T
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let meeting: Arc<Mutex<(Option<T>, Option<Waker>)>> = Arc::new(Mutex::new((None, None)));
        let filled = Arc::clone(&meeting);
        self.spawn(name, async move {
            let value = future.await;
            let waiter = {
                let mut meeting = filled.lock().expect(MEETING);
                meeting.0 = Some(value);
                meeting.1.take()
            };
            if let Some(waiter) = waiter {
                waiter.wake();
            }
        });
        std::future::poll_fn(move |context| {
            let mut meeting = meeting.lock().expect(MEETING);
            if let Some(value) = meeting.0.take() {
                return Poll::Ready(value);
            }
            meeting.1 = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Runs a blocking job (the Pages store's calls) away from the async threads.
    ///
    /// Never completes when the node stops meanwhile.
    pub async fn blocking<T, J>(&self, name: &'static str, job: J) -> T
    where
        T: Send + 'static,
        J: FnOnce() -> T + Send + 'static,
    {
        let slot = Arc::new(Mutex::new(None));
        let filled = Arc::clone(&slot);
        let run = Box::new(move || {
            let value = job();
            *filled.lock().expect("nobody panics while holding the slot") = Some(value);
        });
        let began = self.now();
        self.0.parts.tasks.blocking(name, run).await;
        let durations = self.metrics().histogram(
            "hedgerow_blocking_job_seconds",
            "Time from submitting a blocking job to its completion.",
            Unit::Microseconds,
            &[("task", name)],
        );
        durations.observe_duration(self.now().since(began));
        let value = slot
            .lock()
            .expect("nobody panics while holding the slot")
            .take();
        match value {
            Some(value) => value,
            None => std::future::pending().await,
        }
    }

    /// As [`Env::blocking`], for a job that is expected to be short and to find its data in memory. Where the
    /// tasks seam allows it, it runs in the calling task, which saves two thread hand-offs.
    pub async fn inline<T, J>(&self, name: &'static str, job: J) -> T
    where
        T: Send + 'static,
        J: FnOnce() -> T + Send + 'static,
    {
        if self.0.tuning.inline_jobs && self.0.parts.tasks.allows_inline_jobs() {
            return job();
        }
        self.blocking(name, job).await
    }

    /// Stops this node for `reason`.
    pub fn halt(&self, reason: HaltReason) {
        crate::event!(self, Error, "node", "halt: {reason}");
        self.0.parts.tasks.halt(reason);
    }

    /// A labelled stream of random numbers.
    #[must_use]
    pub fn random(&self, label: &str) -> Random {
        self.0.parts.seeds.stream(label)
    }

    /// Bytes fit for keys and nonces.
    #[must_use]
    pub fn secret(&self, length: usize) -> Vec<u8> {
        self.0.parts.seeds.secret(length)
    }

    /// The network seam.
    #[must_use]
    pub fn network(&self) -> &dyn Network {
        &*self.0.parts.network
    }

    /// The disk seam.
    #[must_use]
    pub fn disk(&self) -> &dyn Disk {
        &*self.0.parts.disk
    }

    /// The disk seam, to be kept.
    #[must_use]
    pub fn disk_handle(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.0.parts.disk)
    }

    /// Says that this node is in `phase` until what is returned is dropped.
    #[must_use = "dropping it ends the phase"]
    pub fn phase(&self, phase: Phase) -> InPhase {
        let counter = self.0.phase_counters[phase as usize].get_or_init(|| {
            let help = "Protocol steps that this node has begun.";
            let labels = [("phase", phase.name())];
            self.metrics()
                .counter("hedgerow_phases_total", help, &labels)
        });
        counter.increment();
        InPhase::begin(Arc::clone(&self.0.parts.events), phase)
    }

    /// This node's counters and histograms, shared by every [`Env`] derived from this one.
    #[must_use]
    pub fn metrics(&self) -> &Metrics {
        &self.0.shared.metrics
    }

    /// The events seam.
    #[must_use]
    pub fn events(&self) -> &dyn Events {
        &*self.0.parts.events
    }
}

const READINGS: &str = "nobody panics while holding the clock readings";
const MEETING: &str = "nobody panics while holding a task's answer";
