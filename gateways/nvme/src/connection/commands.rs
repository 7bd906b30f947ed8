//! How a [`Connection`] executes each command: Connect, those of the admin queue, and I/O.
//!
//! Invariant: an I/O command is checked against the path's state when it arrives, and holds the path
//! only while it uses the disk. A host that withholds data therefore delays no other controller.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Account, Grant, Instant};

use super::login::{AUTHENTICATE, Login};
use super::{Binding, Connection, Jobs, locked};
use crate::association::Association;
use crate::auth;
use crate::command::{Answer, Command, Status, TRANSFER_BYTES_MAX};
use crate::connect::{CONNECT, CONNECT_DATA_BYTES, Connect};
use crate::controller::Step;
use crate::discovery::ENTRIES_MAX;
use crate::io::{self, Io};
use crate::path::{ActivePath, COMMAND_TIMEOUT};
use crate::target::Admission;

/// A larger read gets a task of its own, so that other cores can verify its digests.
const INLINE_READ_BYTES_MAX: u32 = 128 << 10;
/// How often a discovery log is checked for a host that waits for an event. A check visits every
/// disk of the node.
const DISCOVERY_CHECK_PERIOD: Duration = Duration::from_secs(10);

/// An I/O command that has been admitted.
struct Request {
    command: Command,
    io: Io,
    /// Its data, if that came in the capsule.
    input: Option<Bytes>,
    memory: Option<Grant>,
    deadline: Instant,
}

/// Counts a command in [`Connection::soliciting`] until it is dropped.
struct Soliciting<'a>(&'a AtomicUsize);

impl Drop for Soliciting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

impl Connection {
    /// Starts `command`, whose capsule had `data`. It waits only for the memory of that data.
    pub(super) async fn start(self: &Arc<Self>, command: Command, data: Bytes, jobs: &Jobs) {
        let is_connect = command.fabrics_type() == Some(CONNECT);
        let refusal = match self.binding.get() {
            _ if command.is_fused() => Status::INVALID_FIELD,
            _ if is_connect && !self.has_tried_connect.swap(true, SeqCst) => {
                return self.start_control(command, data, jobs);
            }
            _ if matches!(command.fabrics_type(), Some(auth::SEND | auth::RECEIVE))
                && self.login.get().is_some() =>
            {
                return self.start_control(command, data, jobs);
            }
            None if self.login.get().is_some() => Status::AUTHENTICATION_REQUIRED,
            None => Status::COMMAND_SEQUENCE_ERROR,
            Some(_) if is_connect => Status::COMMAND_SEQUENCE_ERROR,
            Some(binding) if binding.is_admin => {
                return self.start_control(command, Bytes::new(), jobs);
            }
            Some(binding) => match self.admit(binding, &command, &data).await {
                Ok(request) => return self.start_io(request, jobs),
                Err(status) => status,
            },
        };
        self.reply(&command, refusal.into(), None);
    }

    /// Starts a command that changes no data, so it is simply dropped when the connection ends.
    fn start_control(self: &Arc<Self>, command: Command, data: Bytes, jobs: &Jobs) {
        let this = Arc::clone(self);
        drop(jobs.send(Box::pin(async move {
            let executing = async {
                match (command.fabrics_type(), this.login.get(), this.binding.get()) {
                    (Some(auth::SEND | auth::RECEIVE), Some(login), _) => {
                        let answer = Box::pin(this.authenticate(login, &command, &data)).await;
                        (answer.unwrap_or_else(Answer::from), None)
                    }
                    (_, _, Some(binding)) => this.administer(binding, &command).await,
                    (_, _, None) => (this.connect(&command, &data).await, None),
                }
            };
            if let Ok((answer, memory)) = this.ended.unless_set(executing).await {
                this.reply(&command, answer, memory);
            }
        })));
    }

    async fn connect(&self, command: &Command, capsule: &Bytes) -> Answer {
        let connecting = async {
            if command.buffer_bytes() != CONNECT_DATA_BYTES {
                return Err(Status::SGL_LENGTH_INVALID.into());
            }
            let data = match command.input(capsule)? {
                Some(data) => data,
                None => self.solicit(command).await?,
            };
            let connect = Connect::parse(command, &data)?;
            let addresses = (&*self.peer_address, &*self.local_address);
            let _running = self.slot.request();
            let admission = self.target.connect(&connect, addresses, None).await?;
            locked(&self.queue).connect(connect.queue_id, connect.entries);
            Ok(match admission {
                Admission::Bound(id, association) => {
                    self.bind(&connect, association).await;
                    Answer::result(id)
                }
                Admission::Challenged(id, secrets) => {
                    self.login.set(Arc::new(Login::new(connect, id, secrets)));
                    Answer::result(AUTHENTICATE | u32::from(id))
                }
            })
        };
        let (Ok(answer) | Err(answer)) = connecting.await;
        answer
    }

    /// Makes the connection a queue of `association`, and waits until the host may be told so.
    pub(super) async fn bind(&self, connect: &Connect, association: Arc<Association>) {
        let is_admin = connect.queue_id == 0;
        if !association.is_discovery() {
            self.slot.prove();
        }
        self.binding.set(Binding {
            association: Arc::clone(&association),
            is_admin,
            account: self.account.in_group(&connect.subsystem_nqn),
        });
        if is_admin {
            association.connect().await;
        }
    }

    async fn administer(&self, binding: &Binding, command: &Command) -> (Answer, Option<Grant>) {
        // The admin queue has a memory group of its own, so it does not queue behind the disk's I/O.
        let memory = match command.buffer_bytes().min(TRANSFER_BYTES_MAX) {
            0 => None,
            bytes => Some(self.account.take(bytes.into()).await),
        };
        let association = &binding.association;
        let answer = match association.step(|controller, now| controller.execute(command, now)) {
            Err(status) => status.into(),
            Ok(Step::Answer(answer)) => answer,
            Ok(Step::Stop(ending)) => {
                association.stop(ending);
                Answer::default()
            }
            Ok(Step::AwaitEvent) => {
                drop(memory);
                return (Answer::result(self.next_event(association).await), None);
            }
            Ok(Step::IdentifyNamespace) => association.identify_namespace().await,
            Ok(Step::ReadDiscoveryLog(window)) => {
                let read = self.read_discovery_log(binding, &window).await;
                read.map_or_else(Answer::from, Answer::data)
            }
        };
        (answer, memory)
    }

    /// Waits for an event. A discovery controller meanwhile checks whether its log has changed.
    async fn next_event(&self, association: &Association) -> u32 {
        if !association.is_discovery() {
            return association.next_event().await;
        }
        loop {
            let event = association.next_event();
            if let Ok(result) = self.env.timeout(DISCOVERY_CHECK_PERIOD, event).await {
                return result;
            }
            let host = &association.route.host.peer;
            if association.step(|controller, _| controller.follows_discovery_log())
                && let Some(listings) = self.target.catalog.last_listings(host)
                && locked(&self.discovery_log).0.is_outdated(&listings)
            {
                association.step(|controller, _| controller.discovery_log_changed());
            }
        }
    }

    async fn read_discovery_log(
        &self,
        binding: &Binding,
        window: &Range<usize>,
    ) -> Result<Vec<u8>, Status> {
        if locked(&self.discovery_log).0.is_due(window) {
            let listings = self
                .target
                .catalog
                .discover(&binding.association.route.host.peer);
            let listings = listings.await.map_err(|_| Status::PATH_ERROR)?;
            let (log, memory) = &mut *locked(&self.discovery_log);
            let has_changed = log.is_outdated(&listings);
            (binding.association).step(|controller, _| controller.discovery_log_read(has_changed));
            if !log.update(listings) {
                let host = &binding.association.label;
                let what = "mask disks from it, or connect with the commands of `disk show`";
                (self.target).warn(format!(
                    "{host}: discovery ends at {ENTRIES_MAX} paths: {what}"
                ));
            }
            *memory = None;
            // It is kept for long, so the queue's later commands must not wait behind it.
            *memory = self.account.for_streams().try_take(log.memory_bytes());
            if memory.is_none() {
                log.clear();
                return Err(Status::PATH_ERROR);
            }
        }
        let read = locked(&self.discovery_log).0.read(window);
        read.ok_or(Status::INVALID_FIELD)
    }

    async fn admit(
        &self,
        binding: &Binding,
        command: &Command,
        capsule: &Bytes,
    ) -> Result<Request, Status> {
        let now = self.env.now();
        let geometry = {
            let path = binding.association.admit_io(now)?;
            binding.account.set_limited(path.device.is_rate_limited());
            path.device.geometry()
        };
        let io = Io::parse(command, geometry)?;
        let input = match io.has_input() {
            true => command.input(capsule)?,
            false => None,
        };
        let memory = match input {
            Some(_) => {
                let paid = self.pay_for_capsule(&binding.account, capsule.len() as u64);
                Some(paid.await.ok_or(Status::PATH_ERROR)?)
            }
            None => None,
        };
        if io.has_input() && input.is_none() {
            self.soliciting.fetch_add(1, SeqCst);
        }
        Ok(Request {
            command: command.clone(),
            io,
            input,
            memory,
            deadline: now + COMMAND_TIMEOUT,
        })
    }

    fn start_io(self: &Arc<Self>, mut request: Request, jobs: &Jobs) {
        let is_heavy =
            matches!(request.io, Io::Read { length, .. } if length > INLINE_READ_BYTES_MAX);
        let this = Arc::clone(self);
        let job = async move {
            let binding = this.binding.get().expect("an I/O queue is connected");
            let result = this.perform(binding, &mut request).await;
            // An error would say that a write of unknown outcome did not happen.
            if result.is_ok() || !binding.association.is_closing() {
                let answer = result.map_or_else(Answer::from, Answer::data);
                let memory = request.memory.filter(|_| !answer.data.is_empty());
                this.reply(&request.command, answer, memory);
            }
        };
        if is_heavy || !self.env.tuning().inline_jobs {
            self.env.spawn("nvme-command", job);
        } else {
            drop(jobs.send(Box::pin(job)));
        }
    }

    /// Gets the command's memory and data, and executes it. Returns what the host reads.
    async fn perform(&self, binding: &Binding, request: &mut Request) -> Result<Bytes, Status> {
        let length = request.command.buffer_bytes();
        if let Io::Read { .. } = request.io {
            request.memory = Some(self.pay(&binding.account, length, request.deadline).await?);
        } else if request.io.has_input() && request.input.is_none() {
            let _counted = Soliciting(&self.soliciting);
            request.memory = Some(self.pay(&binding.account, length, request.deadline).await?);
            request.input = Some(self.solicit(&request.command).await?);
        }
        let path = binding.association.admit_io(self.env.now())?;
        let result = request.execute(&path).await;
        binding
            .association
            .count(|traffic| match (&request.io, &result) {
                (Io::Read { .. }, Ok(_)) => {
                    traffic.reads += 1;
                    traffic.read_bytes += u64::from(length);
                }
                (Io::Write { .. }, Ok(_)) => {
                    traffic.writes += 1;
                    traffic.written_bytes += u64::from(length);
                }
                (_, Err(Status::UNRECOVERED_READ_ERROR | Status::WRITE_FAULT)) => {
                    traffic.media_errors += 1;
                }
                _ => {}
            });
        result
    }

    /// Waits for memory, while the command has time left.
    async fn pay(&self, account: &Account, bytes: u32, deadline: Instant) -> Result<Grant, Status> {
        if let Some(grant) = account.try_take(bytes.into()) {
            return Ok(grant);
        }
        let taking = self.env.deadline(deadline, account.take(bytes.into()));
        let taken = Box::pin(self.ended.unless_set(taking)).await;
        taken.ok().and_then(Result::ok).ok_or(Status::PATH_ERROR)
    }
}

impl Request {
    async fn execute(&mut self, path: &ActivePath) -> Result<Bytes, Status> {
        let (input, deadline) = (self.input.take().unwrap_or_default(), self.deadline);
        match self.io.clone() {
            Io::Read { offset, length } => return path.read(offset, length, deadline).await,
            Io::Write { offset } => path.write(offset, input, deadline).await?,
            Io::Flush => path.flush(deadline).await?,
            Io::WriteZeroes { range, unmap } => path.write_zeroes(range, unmap, deadline).await?,
            Io::Manage { count, deallocate } => {
                let ranges = io::ranges(&input, count, path.device.geometry())?;
                if deallocate {
                    Box::pin(path.deallocate(ranges, deadline)).await?;
                }
            }
        }
        Ok(Bytes::new())
    }
}
