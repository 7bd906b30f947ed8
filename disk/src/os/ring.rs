//! One io_uring. The calling task submits; a task on tokio's reactor reaps the completions.
//!
//! Invariants: the ring owns a request, with its buffers and its file, until the kernel has
//! completed every entry of it, whether or not the caller still waits; neither queue can overflow;
//! no thread waits for another one's system call; a failed sync is reported, never repeated.
//! Does not: finish unusual requests. After a short write, a cancellation or a refusal by the
//! kernel, and when the ring is full, the caller gets the request back for the thread pool.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{Either, select};
use io_uring::squeue::{Entry, Flags};
use io_uring::types::{Fd, FsyncFlags};
use io_uring::{IoUring, opcode};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

use super::calls::{self, Durability, PARTS_MAX, Vectors};
use super::request::{COPY_IN_PLACE_BYTES_MAX, Request, Work};
use crate::thread_shares::STALL_TIME;

/// Requests in flight: the shares of a pool's journal and extents together.
const REQUESTS_MAX: usize = 128;
/// Two entries for each request, and cancellations. The completion queue has twice as many.
const ENTRIES: u32 = 512;
/// Entries have 32-bit lengths and results.
const TRANSFER_BYTES_MAX: usize = 1 << 30;
/// Kernel workers belong to the submitting thread, not to the ring. With the default limit of four
/// for each core, syncs of a hung device would take them all; the directories' shares bound them.
const WORKERS_MAX: u32 = 4096;
/// After a write had to be cancelled, writes avoid the ring for so long.
const WRITES_PAUSE: Duration = Duration::from_secs(10);
/// The tag of cancellations; it is no request's.
const CANCELLATION: u64 = u64::MAX;

/// How a request left the ring.
pub(super) enum Outcome {
    Done(Request),
    /// It is not done, and running it again is safe.
    HandedBack(Request),
    Failed(io::Error),
}

/// One io_uring.
pub(super) struct Ring {
    uring: IoUring,
    state: Mutex<State>,
    /// Nothing more is submitted. Set under the lock of `state`.
    retired: AtomicBool,
    retiring: Notify,
    /// Held while completions are taken.
    reaping: Mutex<()>,
}

#[derive(Default)]
struct State {
    next: u64,
    /// By number. An entry's tag is twice that number, plus one for the sync linked to a write.
    in_flight: BTreeMap<u64, InFlight>,
    /// Entries that the submitting thread has yet to take.
    queued: Vec<Entry>,
    submitting: bool,
    writes_paused_until: Option<Instant>,
}

struct InFlight {
    request: Request,
    _vectors: Option<Vectors>,
    results: [Option<i32>; 2],
    reply: Option<oneshot::Sender<Completed>>,
}

type Completed = (Request, [i32; 2]);

/// Checks that this process may use io_uring, and that the kernel has all that is needed (5.15).
#[expect(unsafe_code, reason = "io_uring's submission queue")]
pub(super) fn probe() -> io::Result<()> {
    let mut uring = create(2)?;
    // SAFETY: the entry refers to no memory.
    unsafe { uring.submission().push(&opcode::Nop::new().build()) }.map_err(io::Error::other)?;
    uring.submit().map(drop)
}

fn create(entries: u32) -> io::Result<IoUring> {
    // Completions do not interrupt a running thread (5.19): it enters the kernel soon anyway.
    let cooperative = IoUring::builder().setup_coop_taskrun().build(entries);
    let uring: IoUring = cooperative.or_else(|_| IoUring::new(entries))?;
    (uring.submitter()).register_iowq_max_workers(&mut [WORKERS_MAX, 0])?;
    Ok(uring)
}

impl Ring {
    /// Makes a ring, and starts its reaper on the current runtime.
    #[expect(unsafe_code, reason = "tokio cannot know that a descriptor stays open")]
    pub(super) fn start(lock: &std::fs::File) -> io::Result<Arc<Self>> {
        let uring = create(ENTRIES)?;
        // A killed process ends before its direct writes do. The kernel keeps a ring's files until
        // its last request has ended, so the next process gets the lock only after that.
        uring.submitter().register_files(&[lock.as_raw_fd()])?;
        let ring = Arc::new(Self {
            uring,
            state: Mutex::default(),
            retired: AtomicBool::new(false),
            retiring: Notify::new(),
            reaping: Mutex::default(),
        });
        let reaper = Reaper(Arc::clone(&ring));
        // SAFETY: the reaper keeps the ring, and so its one descriptor, open.
        let reaper = unsafe { AsyncFd::register_with_interest(reaper, Interest::READABLE) }?;
        drop(tokio::runtime::Handle::current().spawn(Reaper::run(reaper)));
        Ok(ring)
    }

    pub(super) fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Relaxed)
    }

    /// Ends an idle ring, and lets go of the root's lock at once.
    pub(super) fn close(&self) {
        self.retire(&self.state());
        // If this fails, the kernel lets go a moment after the ring is dropped.
        drop(self.uring.submitter().unregister_files());
    }

    fn retire(&self, _locked: &State) {
        self.retired.store(true, Ordering::Relaxed);
        self.retiring.notify_one();
    }

    #[cfg(test)]
    pub(super) fn requests(&self) -> u64 {
        self.state().next
    }

    /// Runs `request`. Once polled, it goes on in the kernel even if this future is dropped.
    pub(super) async fn perform(&self, mut request: Request) -> Outcome {
        loop {
            let is_write = matches!(request.work, Work::Write { .. });
            let (number, mut reply) = match self.begin(request) {
                Ok(begun) => begun,
                Err(request) => return Outcome::HandedBack(request),
            };
            let completed = if !is_write {
                reply.await
            } else if let Ok(completed) = timeout(STALL_TIME, &mut reply).await {
                completed
            } else {
                self.cancel_write(number);
                reply.await
            };
            let Ok((completed, results)) = completed else {
                return Outcome::Failed(super::shutting_down());
            };
            match interpret(completed, results) {
                Ok(outcome) => return outcome,
                Err(unfinished_read) => request = unfinished_read,
            }
        }
    }

    fn begin(&self, mut request: Request) -> Result<(u64, oneshot::Receiver<Completed>), Request> {
        let Some((first, linked, vectors)) = entries(&mut request) else {
            return Err(request);
        };
        let mut state = self.state();
        let is_paused = matches!(request.work, Work::Write { .. })
            && (state.writes_paused_until).is_some_and(|until| Instant::now() < until);
        if self.is_retired() || is_paused || state.in_flight.len() >= REQUESTS_MAX {
            return Err(request);
        }
        let (number, (sender, receiver)) = (state.next, oneshot::channel());
        state.next += 1;
        let in_flight = InFlight {
            request,
            _vectors: vectors,
            results: [None, linked.is_none().then_some(0)],
            reply: Some(sender),
        };
        state.in_flight.insert(number, in_flight);
        state.queued.push(first.user_data(number * 2));
        (state.queued).extend(linked.map(|sync| sync.user_data(number * 2 + 1)));
        self.submit(state);
        Ok((number, receiver))
    }

    /// Kernel workers run the buffered writes of a file one by one, and tell files apart by a hash of
    /// six bits, so a write may be queued behind one to another, hung device. This takes it out of
    /// that queue. A write that has begun goes on.
    fn cancel_write(&self, number: u64) {
        let mut state = self.state();
        if self.is_retired() || !state.in_flight.contains_key(&number) {
            return;
        }
        state.writes_paused_until = Some(Instant::now() + WRITES_PAUSE);
        let cancel = opcode::AsyncCancel::new(number * 2).build();
        state.queued.push(cancel.user_data(CANCELLATION));
        self.submit(state);
    }

    /// Hands what is queued to the kernel, unless another thread is doing so and will take it along.
    fn submit<'a>(&'a self, mut state: MutexGuard<'a, State>) {
        if std::mem::replace(&mut state.submitting, true) {
            return;
        }
        let mut refused = Vec::new();
        while !state.queued.is_empty() {
            let mut batch = std::mem::take(&mut state.queued);
            drop(state);
            let taken = self.enter(&batch);
            state = self.state();
            if taken < batch.len() {
                // The rest is still in the submission queue, perhaps half of a linked pair. It must
                // never run, so this ring is not entered again.
                self.retire(&state);
                refused = batch.split_off(taken);
                refused.append(&mut state.queued);
            }
        }
        state.submitting = false;
        drop(state);
        for entry in refused {
            self.complete(entry.get_user_data(), -libc::ECANCELED);
        }
    }

    /// How many entries of `batch` the kernel took.
    #[expect(unsafe_code, reason = "io_uring's submission queue")]
    fn enter(&self, batch: &[Entry]) -> usize {
        // SAFETY: only the thread that set `submitting` uses the queue. The memory and descriptors
        // that the entries name belong to `in_flight` until their completions are reaped.
        if unsafe { self.uring.submission_shared().push_multiple(batch) }.is_err() {
            return 0;
        }
        loop {
            match self.uring.submit() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                taken => return taken.unwrap_or(0),
            }
        }
    }

    /// Takes the completions that have arrived. Its reaper does, and others once the runtime has stopped.
    #[expect(unsafe_code, reason = "io_uring's completion queue")]
    pub(super) fn reap(&self) {
        let _alone = self.reaping.lock().expect("no panic under this lock");
        // SAFETY: only the holder of `reaping` uses the queue.
        let mut queue = unsafe { self.uring.completion_shared() };
        while let Some(entry) = queue.next() {
            // Frees the place in the queue before another request can take this one's.
            queue.sync();
            self.complete(entry.user_data(), entry.result());
        }
    }

    fn complete(&self, tag: u64, result: i32) {
        let mut state = self.state();
        let Some(in_flight) = state.in_flight.get_mut(&(tag / 2)) else {
            assert_eq!(tag, CANCELLATION, "each entry completes once");
            return;
        };
        in_flight.results[usize::from(tag % 2 == 1)] = Some(result);
        let [Some(first), Some(linked)] = in_flight.results else {
            return;
        };
        let done = state.in_flight.remove(&(tag / 2)).expect("seen just now");
        if self.is_retired() {
            self.retiring.notify_one();
        }
        // Dropping the last request may close this ring, which takes the lock.
        drop(state);
        if let Some(reply) = done.reply {
            drop(reply.send((done.request, [first, linked])));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }
}

/// The entry of `request`, the sync linked to it, and the vectors that they point to. `None` if it
/// is too large for one entry.
fn entries(request: &mut Request) -> Option<(Entry, Option<Entry>, Option<Vectors>)> {
    let (file, is_direct) = (Fd(request.file.descriptor()), request.file.is_direct());
    let length = |bytes: usize| {
        u32::try_from(bytes)
            .ok()
            .filter(|_| bytes <= TRANSFER_BYTES_MAX)
    };
    let in_worker = |wanted| if wanted { Flags::ASYNC } else { Flags::empty() };
    let sync = opcode::Fsync::new(file).flags(FsyncFlags::DATASYNC);
    match &mut request.work {
        Work::Sync => Some((sync.build(), None, None)),
        Work::Read { offset, buffer } => {
            let offset = *offset + crate::codec::wide(buffer.filled());
            let room = buffer.unfilled();
            let read = opcode::Read::new(file, room.as_mut_ptr().cast(), length(room.len())?);
            let flags = in_worker(!is_direct && room.len() > COPY_IN_PLACE_BYTES_MAX);
            Some((read.offset(offset).build().flags(flags), None, None))
        }
        Work::Write { parts, .. } if parts.len() > PARTS_MAX => None,
        Work::Write {
            offset,
            parts,
            durability,
        } => {
            let (vectors, total) = (Vectors::of(parts.iter()), calls::total_length(parts));
            let (count, range) = (length(parts.len())?, length(total)?);
            let write = opcode::Writev::new(file, vectors.as_ptr(), count).offset(*offset);
            let is_quick = is_direct || total <= COPY_IN_PLACE_BYTES_MAX;
            let flags = in_worker(!(is_quick && request.file.device.writes_never_wait));
            if *durability == Durability::WithWrite && !is_direct {
                // With RWF_DSYNC the file's next write would wait for this one's sync too.
                let write = write.build().flags(flags | Flags::IO_LINK);
                let sync = sync.offset(*offset).len(range).build();
                return Some((write, Some(sync), Some(vectors)));
            }
            let write = write.rw_flags(durability.flags()).build().flags(flags);
            Some((write, None, Some(vectors)))
        }
    }
}

/// What the results of a request's entries mean. `Err` is a read that has more to read.
#[expect(unsafe_code, reason = "the kernel has filled the buffer")]
fn interpret(mut request: Request, [first, linked]: [i32; 2]) -> Result<Outcome, Request> {
    let did_not_run = |result: i32| matches!(-result, libc::ECANCELED | libc::EINTR);
    let failed = |result: i32| Ok(Outcome::Failed(io::Error::from_raw_os_error(-result)));
    if linked < 0 && !did_not_run(linked) {
        return failed(linked);
    }
    let Ok(count) = usize::try_from(first) else {
        let is_refused = !matches!(request.work, Work::Sync)
            && matches!(-first, libc::EAGAIN | libc::EINVAL | libc::EOPNOTSUPP);
        if did_not_run(first) || is_refused {
            return Ok(Outcome::HandedBack(request));
        }
        return failed(first);
    };
    match &mut request.work {
        Work::Read { buffer, .. } => {
            // SAFETY: the entry named the buffer's unfilled part, and the kernel wrote so much of it.
            unsafe { buffer.advance(count) };
            if !buffer.is_full() && !request.file.is_at_end(count) {
                return Err(request);
            }
        }
        // All of it is written again, so that one sync covers all of it.
        Work::Write { parts, .. } if count < calls::total_length(parts) || linked < 0 => {
            return Ok(Outcome::HandedBack(request));
        }
        Work::Write { .. } | Work::Sync => {}
    }
    Ok(Outcome::Done(request))
}

/// The task that reads a ring's completion queue.
struct Reaper(Arc<Ring>);

impl AsRawFd for Reaper {
    fn as_raw_fd(&self) -> RawFd {
        self.0.uring.as_raw_fd()
    }
}

impl Reaper {
    /// Ends when the ring is retired and idle, or with the runtime.
    async fn run(this: AsyncFd<Self>) {
        let ring = &this.get_ref().0;
        let mut retiring = pin!(ring.retiring.notified());
        while !(ring.is_retired() && ring.state().in_flight.is_empty()) {
            match select(pin!(this.readable()), retiring.as_mut()).await {
                Either::Left((Ok(mut ready), _)) => ready.clear_ready(),
                Either::Left((Err(_), _)) => return,
                Either::Right(_) => retiring.set(ring.retiring.notified()),
            }
            this.get_ref().reap();
        }
    }

    fn reap(&self) {
        self.0.reap();
    }
}

impl Drop for Reaper {
    /// Requests that are still in flight when the runtime stops are leaked, since the kernel may use
    /// their buffers. Their callers get an error.
    fn drop(&mut self) {
        self.0.retire(&self.0.state());
        self.reap();
        let mut state = self.0.state();
        let requests = state.in_flight.values_mut();
        let replies: Vec<_> = requests.map(|request| request.reply.take()).collect();
        if !replies.is_empty() {
            #[expect(clippy::mem_forget, reason = "the kernel may still use the buffers")]
            std::mem::forget(Arc::clone(&self.0));
        }
        drop(state);
    }
}
