//! [`Device`]: the block port over a [`Volume`].
//!
//! Invariants: a write that was begun is answered with its outcome or as unknown; a request waits for
//! the QoS limits before any of its time-outs starts; a write begins only while its host is alive; a
//! connection writes under an attachment only with a proof that its writes are not outdated
//! (docs/protocol/late-writes.md).

use std::any::Any;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, Either, select};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{PeerProbe, PeerState, event};
use hedgerow_ports::{
    AccessState, AllocationExtent, BlockDevice, BlockError, COPY_BYTES_MAX, Compared, Geometry,
    OperationTag, Paths, ReservationChange, ReservationGuard, ReservationRecord, SpaceThreshold,
};
use hedgerow_protocol::{IoKind, IoStage};

use super::cut_off::Progress;
use super::proof::Proof;
use super::reservations::ReservationGate;
use super::tags::ScopedTag;
use super::volume::{ATTACH_PAUSE, ATTACH_TIMEOUT, SessionGuard, Volume};
use crate::attachment::VirtualDisk;
use crate::error::{ChangeError, IoError};
use crate::io::{Comparison, WriteRequest};
use crate::metrics::{Timer, Trace};
use crate::proxy::Redo;
use crate::qos::Queued;
use crate::read::Holes;

/// How long a client's write waits for space. Space that a trim has freed comes back within it, and
/// the answer still arrives before a host's command time-out (30 s on Linux).
const SPACE_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a write looks whether its silent host has answered.
const HOST_POLL: Duration = Duration::from_millis(20);
/// How long a write waits for its client to answer a ping. The client is then told to retry.
const ECHO_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest compare-and-write: the largest block, which is what a commit's condition can cover.
const COMPARED_SPAN_BYTES: u32 = 64 << 10;
/// A larger write gets a task of its own, so that other cores can compute its digests.
const INLINE_BYTES_MAX: u64 = 128 << 10;

impl From<IoError> for BlockError {
    fn from(error: IoError) -> Self {
        match error {
            IoError::OutOfRange => Self::OutOfRange,
            IoError::Misaligned { .. } => Self::Medium("misaligned request".into()),
            IoError::Fenced | IoError::Unavailable(_) => Self::Unavailable,
            IoError::Cancelled => Self::Cancelled,
            IoError::NoRoom { .. } => Self::NoSpace,
            IoError::Damaged(text) => Self::Medium(text),
        }
    }
}

impl From<ChangeError> for BlockError {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::Io(error) => error.into(),
            ChangeError::OutcomeUnknown => Self::OutcomeUnknown,
        }
    }
}

/// Which attachments a handle may use.
#[derive(Clone)]
enum Binding {
    /// Any. A request waits for the disk's holder.
    Any,
    /// As `Any`, for a connection without pings. It writes only under those that it has a proof for.
    Proven(Arc<Proof>),
    /// Any, for a SCSI target port. A request fails at once while the port is standby.
    Port,
    /// Only this one, for a [claim](super::claim).
    Only(VirtualDisk),
}

impl Binding {
    async fn attach(&self, volume: &Volume) -> Result<VirtualDisk, BlockError> {
        match self {
            Self::Any | Self::Proven(_) => volume.attach_for(false).await,
            Self::Only(disk) if !active(Mutant::ClaimOutlivesAttachment) => {
                let held = volume.holds(disk).then(|| disk.clone());
                held.ok_or(BlockError::Unavailable)
            }
            Self::Port | Self::Only(_) => volume.attach_for(true).await,
        }
    }
}

/// A write's entry in [`super::tags::Tags`], until it is dropped.
struct PendingWrite {
    volume: Arc<Volume>,
    key: ScopedTag,
    binding: Binding,
    gate: Option<Arc<ReservationGate>>,
    host: Option<Arc<dyn PeerProbe>>,
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        self.volume.tags.remove(self.key);
    }
}

impl PendingWrite {
    /// Waits for the attachment, for the QoS limits, and then for the connection's proof.
    async fn prepare(
        &self,
        bytes: u64,
        queued: &Queued,
        trace: &Trace,
    ) -> Result<VirtualDisk, BlockError> {
        let volume = &self.volume;
        let attach = async || {
            let attaching = pin!(self.binding.attach(volume));
            trace.during(IoStage::Attach, attaching).await
        };
        if let Some(gate) = self.gate.as_ref().filter(|gate| gate.needs_review()) {
            self.unless_cancelled(gate.review()).await??;
        }
        let mut disk = attach().await?;
        if volume.has_ousted_session() {
            return Err(BlockError::Unavailable);
        }
        if volume.throttle.is_limited() {
            let turn = pin!(volume.throttle.wait(volume.env(), bytes, queued));
            (self.unless_cancelled(trace.during(IoStage::Throttle, turn))).await?;
            if disk.is_lost() {
                disk = attach().await?;
            }
        }
        if let Some(proving) = self.prove(&disk) {
            (self.unless_cancelled(trace.during(IoStage::Attach, pin!(proving)))).await??;
            if disk.clone().live().is_none() {
                return Err(BlockError::Unavailable);
            }
        }
        Ok(disk)
    }

    async fn unless_cancelled<F: Future>(&self, wait: F) -> Result<F::Output, BlockError> {
        match select(pin!(self.volume.tags.cancellation(self.key)), pin!(wait)).await {
            Either::Left(_) => Err(BlockError::Cancelled),
            Either::Right((output, _)) => Ok(output),
        }
    }

    /// Proves that the connection's writes are not outdated. `None` if it has done so for `disk`.
    fn prove<'a>(&'a self, disk: &'a VirtualDisk) -> Option<BoxFuture<'a, Result<(), BlockError>>> {
        let (volume, host) = (&self.volume, self.host.as_deref());
        match &self.binding {
            Binding::Proven(proof) if !proof.covers(disk) => {
                Some(Box::pin(proof.enter(volume, disk, host)))
            }
            Binding::Port if !active(Mutant::IscsiEntersWithoutEcho) => {
                let echo = host?.echo(volume.changed_hands_at())?;
                Some(Box::pin(async move {
                    let answered = volume.env().timeout(ECHO_TIMEOUT, echo).await;
                    answered.map_err(|_| BlockError::Busy)
                }))
            }
            _ => None,
        }
    }

    /// Waits for a sign of life from the host. It may have died while the write waited, here or in
    /// its gateway, and its guest may have written newer data through another node since.
    async fn confirm_host(&self, disk: &VirtualDisk) -> Result<(), BlockError> {
        let volume = &self.volume;
        let state = || self.host.as_ref().map_or(PeerState::Alive, |it| it.state());
        loop {
            match state() {
                PeerState::Alive => return Ok(()),
                PeerState::Silent if volume.tags.mark_host_silent(self.key) => {}
                _ => return Err(BlockError::Cancelled),
            }
            volume.env().sleep(HOST_POLL).await;
            let is_stale = || !volume.holds(disk.latest()) || self.prove(disk).is_some();
            if state() == PeerState::Alive && is_stale() {
                return Err(BlockError::Unavailable);
            }
        }
    }

    async fn run(&self, disk: &VirtualDisk, request: WriteRequest) -> Result<(), BlockError> {
        let volume = &self.volume;
        let gate = self.gate.as_deref();
        if let Some(gate) = gate {
            gate.load(disk).await?;
        }
        self.confirm_host(disk).await?;
        let tag = volume
            .tags
            .begin(self.key, gate)
            .ok_or(BlockError::Cancelled)?;
        gate.map_or(Ok(()), ReservationGate::check)?;
        let redo = match (&self.binding, &self.gate) {
            (Binding::Only(_), _) => Redo::Never,
            (_, Some(gate)) => Redo::IfAdmitted(Arc::clone(gate) as _),
            (_, None) => Redo::Always,
        };
        let request = request.waiting_for_space(SPACE_TIMEOUT);
        let result = volume
            .proxy
            .change_in_task(disk, (request, redo), tag)
            .await;
        // The write may have attached the disk again; that attachment is the volume's to release.
        if disk.latest().is_lost()
            && let Some(present) = volume.proxy.attachment_of(disk.id())
            && present.standby().is_none()
        {
            Box::pin(volume.adopt_successor(present)).await;
        }
        if let Err(ChangeError::Io(IoError::NoRoom { .. })) = result {
            volume.warn_full();
        }
        result
            .map_err(BlockError::from)
            .inspect_err(|error| volume.note_failure(error))
    }
}

/// Counts a request as done, and in its tenant's usage unless it is part of a copy.
fn succeed(volume: &Volume, timer: Timer, is_copying: bool) {
    if !is_copying {
        volume.throttle.count(timer.kind(), timer.data_bytes());
    }
    timer.succeed();
}

/// A handle on a volume.
#[derive(Clone)]
pub(super) struct Device {
    volume: Arc<Volume>,
    scope: u64,
    queued: Arc<Queued>,
    binding: Binding,
    read_gate: Option<Arc<ReservationGate>>,
    write_gate: Option<Arc<ReservationGate>>,
    host: Option<Arc<dyn PeerProbe>>,
    session: Option<Arc<SessionGuard>>,
    progress: Arc<Progress>,
    /// Its data stays within the cluster, so it is no traffic of a client.
    is_copying: bool,
}

impl Device {
    pub(super) fn new(volume: Arc<Volume>, scope: u64, session: Option<Arc<SessionGuard>>) -> Self {
        Self {
            volume,
            scope,
            queued: Arc::default(),
            binding: Binding::Any,
            read_gate: None,
            write_gate: None,
            host: None,
            session,
            progress: Arc::default(),
            is_copying: false,
        }
    }

    /// This handle for one NBD connection, whose commands `progress` counts.
    pub(super) fn proven_by(self, proof: Proof, progress: Arc<Progress>) -> Self {
        Self {
            binding: Binding::Proven(Arc::new(proof)),
            progress,
            ..self.unregistered()
        }
    }

    /// This handle for a host that cannot register for SCSI reservations.
    fn unregistered(self) -> Self {
        Self {
            read_gate: self.volume.exclusion_gate(|exclusion| exclusion.reads),
            write_gate: self.volume.exclusion_gate(|exclusion| exclusion.writes),
            ..self
        }
    }

    /// The handle that all sessions of a SCSI target port share.
    pub(super) fn of_port(volume: Arc<Volume>, scope: u64) -> Self {
        Self {
            binding: Binding::Port,
            progress: Arc::clone(&volume.port_progress),
            ..Self::new(volume, scope, None)
        }
    }

    /// A handle that works only under the attachment `disk`.
    pub(super) fn of_claim(volume: Arc<Volume>, scope: u64, disk: VirtualDisk) -> Self {
        Self {
            binding: Binding::Only(disk),
            ..Self::new(volume, scope, None).unregistered()
        }
    }

    /// Runs a query that changes nothing. If its attachment is lost it is retried under the next.
    fn query<T, F>(
        &self,
        timer: Timer,
        ask: impl Fn(VirtualDisk, Trace) -> F + Send + 'static,
    ) -> BoxFuture<'static, Result<T, BlockError>>
    where
        T: Send,
        F: Future<Output = Result<T, IoError>> + Send,
    {
        let (volume, queued) = (Arc::clone(&self.volume), Arc::clone(&self.queued));
        let (binding, gate) = (self.binding.clone(), self.read_gate.clone());
        let (command, is_copying) = (self.progress.begin(), self.is_copying);
        Box::pin(async move {
            let (env, trace) = (volume.env(), timer.trace().clone());
            let throttled = pin!(volume.throttle.wait(env, timer.data_bytes(), &queued));
            trace.during(IoStage::Throttle, throttled).await;
            if let Some(gate) = gate.as_ref().filter(|gate| gate.needs_review()) {
                gate.review().await?;
            }
            let give_up = env.now() + ATTACH_TIMEOUT;
            loop {
                let disk = trace
                    .during(IoStage::Attach, pin!(binding.attach(&volume)))
                    .await?;
                if let Some(gate) = &gate {
                    gate.pass(&disk).await?;
                }
                match ask(disk.clone(), trace.clone()).await {
                    Ok(answer) => {
                        // It may have read what was written after its host was excluded.
                        gate.as_deref().map_or(Ok(()), ReservationGate::check)?;
                        succeed(&volume, timer, is_copying);
                        command.succeed();
                        return Ok(answer);
                    }
                    Err(IoError::Fenced) if disk.replacement().is_some() => {}
                    Err(IoError::Fenced) if env.now() < give_up => {
                        let _wait = trace.wait(IoStage::Attach, || None);
                        env.sleep(ATTACH_PAUSE).await;
                    }
                    Err(error @ IoError::Damaged(_)) => {
                        event!(env, Warn, "volumes", "{}: {error}", volume.name());
                        return Err(error.into());
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        })
    }

    /// Nothing is begun before there is an attachment. From then on the write is settled even if
    /// the caller goes away.
    fn change(
        &self,
        request: WriteRequest,
        tag: OperationTag,
    ) -> BoxFuture<'static, Result<(), BlockError>> {
        if self.volume.is_read_only {
            return Box::pin(std::future::ready(Err(BlockError::ReadOnly)));
        }
        let (volume, key) = (Arc::clone(&self.volume), (self.scope, tag));
        volume.tags.enter(key);
        let command = self.progress.begin();
        let (first_byte, length_bytes) = request.offset_and_length();
        let timer = volume.meter.begin(request.kind(), first_byte, length_bytes);
        let write = PendingWrite {
            volume,
            key,
            binding: self.binding.clone(),
            gate: self.write_gate.clone(),
            host: self.host.clone(),
        };
        let (queued, is_copying) = (Arc::clone(&self.queued), self.is_copying);
        Box::pin(async move {
            let trace = timer.trace().clone();
            let disk = write.prepare(request.data_bytes(), &queued, &trace).await?;
            let env = write.volume.env().clone();
            let is_inline = env.tuning().inline_jobs && request.data_bytes() <= INLINE_BYTES_MAX;
            let work = Box::pin(async move {
                let result = write.run(&disk, request.traced(trace)).await;
                match result {
                    Ok(()) => succeed(&write.volume, timer, is_copying),
                    Err(_) => drop(timer),
                }
                // The caller may reuse the tag as soon as it has the answer.
                drop(write);
                command.end(result)
            });
            if is_inline {
                return hedgerow_env::Detachable::new(env, "volume-write", work).await;
            }
            let (answer, result) = tokio::sync::oneshot::channel();
            env.spawn("volume-write", async move { drop(answer.send(work.await)) });
            result.await.unwrap_or(Err(BlockError::OutcomeUnknown))
        })
    }
}

impl Device {
    fn for_copy(&self) -> Self {
        Self {
            is_copying: true,
            ..self.clone()
        }
    }

    /// False if the range is still to be copied, all of it.
    async fn copy_by_reference(
        &self,
        source: &Self,
        (source_byte, first_byte): (u64, u64),
        length_bytes: u64,
        tag: OperationTag,
    ) -> Result<bool, BlockError> {
        let deduplicates = |device: &Self| device.volume.record().policy.deduplication;
        // A copy that is declined half-way would already have overwritten its own source.
        let overlaps = self.volume.id() == source.volume.id()
            && source_byte.abs_diff(first_byte) < length_bytes;
        if overlaps || length_bytes == 0 || !deduplicates(self) || !deduplicates(source) {
            return Ok(false);
        }
        let (to, from) = (
            self.binding.attach(&self.volume).await?,
            source.binding.attach(&source.volume).await?,
        );
        if !to.can_refer_to(&from) {
            return Ok(false);
        }
        let timer = (source.volume.meter).begin(IoKind::Other, source_byte, length_bytes);
        let looking = source.query(timer, move |disk, trace| async move {
            disk.io()
                .original((source_byte, length_bytes), &trace)
                .await
        });
        let original = looking.await?;
        let request = WriteRequest::copy(first_byte, length_bytes, Arc::clone(&original));
        self.change(request, tag).await?;
        Ok(!original.is_declined())
    }
}

impl BlockDevice for Device {
    fn client_lost(&self) {
        if let Some(session) = &self.session {
            session.lose();
        }
    }

    fn geometry(&self) -> Geometry {
        self.volume.geometry()
    }

    fn is_rate_limited(&self) -> bool {
        self.volume.throttle.is_limited()
    }

    fn is_throttled(&self) -> bool {
        self.queued.any()
    }

    fn read(
        &self,
        first_byte: u64,
        length_bytes: u32,
    ) -> BoxFuture<'static, Result<Bytes, BlockError>> {
        let length_bytes = u64::from(length_bytes);
        let timer = self
            .volume
            .meter
            .begin(IoKind::Read, first_byte, length_bytes);
        self.query(timer, move |disk, trace| async move {
            disk.io()
                .read_range(first_byte, length_bytes, Holes::Zeros, &trace)
                .await
        })
    }

    fn write(
        &self,
        first_byte: u64,
        data: Bytes,
        tag: OperationTag,
    ) -> BoxFuture<'static, Result<(), BlockError>> {
        self.change(WriteRequest::write(first_byte, data), tag)
    }

    fn write_partial(
        &self,
        first_byte: u64,
        data: Bytes,
        tag: OperationTag,
    ) -> BoxFuture<'static, Result<(), BlockError>> {
        self.change(WriteRequest::partial(first_byte, data), tag)
    }

    fn compare_and_write_blocks_max(&self) -> u8 {
        // More could span two containers, whose shards cannot commit together.
        1
    }

    fn compare_and_write_span_bytes(&self) -> u32 {
        let record = self.volume.record();
        let is_one_piece = record
            .container_bytes
            .is_multiple_of(COMPARED_SPAN_BYTES.into());
        if is_one_piece {
            return COMPARED_SPAN_BYTES;
        }
        record.policy.block_size
    }

    fn compare_and_write(
        &self,
        first_byte: u64,
        expected: Bytes,
        data: Bytes,
        tag: OperationTag,
    ) -> BoxFuture<'static, Result<Compared, BlockError>> {
        let (span, length) = (
            u64::from(self.compare_and_write_span_bytes()),
            data.len() as u64,
        );
        if expected.len() != data.len() || !(1..=span - first_byte % span).contains(&length) {
            return Box::pin(std::future::ready(Err(BlockError::OutOfRange)));
        }
        let comparison = Comparison::new(expected);
        let request = WriteRequest::compared(first_byte, data, Arc::clone(&comparison));
        let changing = self.change(request, tag);
        Box::pin(async move { changing.await.map(|()| comparison.result()) })
    }

    fn copy_from<'a>(
        &'a self,
        source: &'a dyn BlockDevice,
        offsets: (u64, u64),
        length_bytes: u32,
        tag: OperationTag,
    ) -> BoxFuture<'a, Result<(), BlockError>> {
        Box::pin(async move {
            if length_bytes > COPY_BYTES_MAX {
                return Err(BlockError::OutOfRange);
            }
            let own_kind = source.as_any().and_then(<dyn Any>::downcast_ref::<Self>);
            let (to, from) = (self.for_copy(), own_kind.map(Self::for_copy));
            if let Some(from) = &from
                && (to.copy_by_reference(from, offsets, length_bytes.into(), tag)).await?
            {
                return Ok(());
            }
            let source = from
                .as_ref()
                .map_or(source, |from| from as &dyn BlockDevice);
            let data = source.read(offsets.0, length_bytes).await?;
            to.write(offsets.1, data, tag).await
        })
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }

    fn write_zeroes(
        &self,
        first_byte: u64,
        length_bytes: u64,
        _unmap: bool,
        tag: OperationTag,
    ) -> BoxFuture<'static, Result<(), BlockError>> {
        self.change(WriteRequest::zero(first_byte, length_bytes), tag)
    }

    fn allocation(
        &self,
        first_byte: u64,
        length_bytes: u64,
    ) -> BoxFuture<'static, Result<Vec<AllocationExtent>, BlockError>> {
        let timer = self
            .volume
            .meter
            .begin(IoKind::Other, first_byte, length_bytes);
        self.query(timer, move |disk, trace| async move {
            disk.io().allocation(first_byte, length_bytes, &trace).await
        })
    }

    fn flush(&self) -> BoxFuture<'static, Result<(), BlockError>> {
        // Every acknowledged write is durable already.
        Box::pin(std::future::ready(Ok(())))
    }

    fn cancel(&self, tag: OperationTag) -> BoxFuture<'static, ()> {
        let (volume, key) = (Arc::clone(&self.volume), (self.scope, tag));
        let begun = volume.tags.cancel(key);
        Box::pin(async move {
            if let Some(tag) = begun {
                volume.cancel_write(key, tag).await;
            }
        })
    }

    fn reservations(&self) -> Option<ReservationRecord> {
        self.volume.reservations.record()
    }

    fn read_reservations(&self) -> BoxFuture<'static, Result<ReservationRecord, BlockError>> {
        let (volume, command) = (Arc::clone(&self.volume), self.progress.begin());
        Box::pin(async move { command.end(volume.read_reservations().await) })
    }

    fn change_reservations(
        &self,
        version: u64,
        bytes: Bytes,
    ) -> BoxFuture<'static, Result<ReservationChange, BlockError>> {
        let (volume, command) = (Arc::clone(&self.volume), self.progress.begin());
        Box::pin(async move { command.end(volume.change_reservations(version, bytes).await) })
    }

    fn guarded(&self, guard: ReservationGuard) -> Option<Arc<dyn BlockDevice>> {
        let gate = Arc::new(ReservationGate {
            volume: Arc::clone(&self.volume),
            guard,
            is_scsi: true,
        });
        Some(Arc::new(Self {
            read_gate: Some(Arc::clone(&gate)),
            write_gate: Some(gate),
            session: None,
            ..self.clone()
        }))
    }

    fn for_host(&self, host: Arc<dyn PeerProbe>) -> Option<Arc<dyn BlockDevice>> {
        Some(Arc::new(Self {
            host: Some(host),
            ..self.clone()
        }))
    }

    fn paths(&self) -> Option<Arc<Paths>> {
        self.volume.paths()
    }

    fn optimized_port(&self) -> Option<u16> {
        self.volume.optimized_port()
    }

    fn is_clustered(&self) -> bool {
        self.volume.is_clustered()
    }

    fn access_state(&self) -> BoxFuture<'static, AccessState> {
        let volume = Arc::clone(&self.volume);
        Box::pin(async move { volume.access_state().await })
    }

    fn activate(&self) -> BoxFuture<'static, Result<(), BlockError>> {
        let (volume, command) = (Arc::clone(&self.volume), self.progress.begin());
        Box::pin(async move { command.end(volume.activate().await) })
    }

    fn space_threshold(&self) -> Option<SpaceThreshold> {
        self.volume.space_threshold()
    }

    fn settle(&self, take: bool) -> BoxFuture<'static, Result<(), BlockError>> {
        let (volume, binding) = (Arc::clone(&self.volume), self.binding.clone());
        let is_port = matches!(binding, Binding::Port);
        Box::pin(async move {
            // A lost attachment may have left writes that no fence has stopped yet.
            if !volume.is_used() && !take {
                return Ok(());
            }
            let disk = match binding.attach(&volume).await {
                // The holder fences each container before it reads from it.
                Err(_) if !take && is_port && volume.is_standby().await => return Ok(()),
                attached => attached?,
            };
            let fencing = async {
                let mut disk = &disk;
                loop {
                    match (disk.fence_former_writers().await, disk.replacement()) {
                        (Err(_), Some(next)) => disk = next,
                        (fenced, _) => return fenced,
                    }
                }
            };
            let settled = volume.env().timeout(ATTACH_TIMEOUT, fencing).await;
            Ok(settled.map_err(|_| BlockError::Unavailable)??)
        })
    }
}
