//! [`Compound`]: runs the operations of one request in order, within its session (RFC 8881 16.2).
//!
//! Invariants: a reply never exceeds its session's limits or its reserved memory. A slot that was
//! taken is always freed. Each use of a file handle is checked against the share's present exports.

use std::sync::Arc;

use hedgerow_env::VirtualDiskId;
use hedgerow_namespace::files::{Caller, FileHandle, FileSystem, RequestId, Route};

use super::Server;
use super::attached::Attached;
use super::attributes::ATTRIBUTES_BYTES_MAX;
use super::fences::Running;
use super::lease::Lease;
use super::remote::Context;
use super::request::{Operation, Request, Sequence};
use super::retries::NameChange;
use super::session::{Admission, CACHED_BYTES_MAX, CachedReply, Session};
use super::state::Asking;
use super::wire::{Bitmap, Opcode, Outcome, Stateid, Status};
use crate::admission::Entered;
use crate::exports::{self, Admitted};
use crate::forward::route;
use crate::rpc::{Call, Peer};
use crate::wait::Wait;
use crate::xdr::{Encoder, Mark};

/// The header of an RPC reply, which counts against a session's limits.
const RPC_HEADER_BYTES: usize = 24;
/// An operation's number and status.
const RESULT_HEADER_BYTES: usize = 8;
/// The result of SEQUENCE after those.
const SEQUENCE_BYTES: usize = 36;
/// The longest result of an operation that changes something: that of OPEN.
const CHANGE_RESULT_BYTES_MAX: usize = 64;
/// How much of a request is compared with its retry. It covers the handles and the start of a name.
const COMPARED_BYTES_MAX: usize = 256;

/// What a file handle names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Nowhere,
    PseudoRoot,
    File(FileHandle),
}

impl Place {
    pub(super) fn file(self) -> Option<FileHandle> {
        match self {
            Self::File(file) => Some(file),
            Self::Nowhere | Self::PseudoRoot => None,
        }
    }
}

/// A file handle and the stateid that goes with it (RFC 8881 16.2.3.1).
#[derive(Debug, Clone, Copy)]
pub(super) struct Position {
    pub(super) place: Place,
    pub(super) stateid: Stateid,
}

impl From<Place> for Position {
    fn from(place: Place) -> Self {
        Self {
            place,
            stateid: Stateid::INVALID,
        }
    }
}

/// The current file, and what the export allows.
pub(super) struct Target {
    pub(super) file: FileHandle,
    pub(super) caller: Caller,
    pub(super) is_read_only: bool,
}

/// A request that is running.
pub(super) struct Compound<'a> {
    pub(super) server: &'a Server,
    pub(super) peer: &'a Peer,
    pub(super) call: &'a Call,
    pub(super) output: &'a mut Encoder,
    pub(super) current: Position,
    pub(super) saved: Position,
    pub(super) minor_version: u32,
    /// Set within a session.
    pub(super) lease: Option<Arc<Lease>>,
    /// The share that the request counts for.
    entered: Option<Entered>,
    /// A share that this node was found to hold.
    local: Option<VirtualDiskId>,
    /// The id of the running operation, if it changes names.
    pub(super) change_id: Option<RequestId>,
    /// The length of `output` before the reply.
    start: usize,
    /// The longest reply, with its RPC header, and the error for a longer one.
    limit: (usize, Status),
}

/// An upper bound of the reply to `request`.
pub(super) fn reply_bytes(request: &Request) -> usize {
    let results = request
        .operations
        .iter()
        .map(|(_, operation)| match operation {
            Operation::Read { length, .. } => *length,
            Operation::ReadDirectory(listing) => listing.reply_bytes,
            Operation::ReadLink => hedgerow_namespace::files::TARGET_BYTES_MAX,
            Operation::Extended(operation) => operation.result_bytes(),
            _ => 0,
        });
    let results = results.map(|bytes| bytes.saturating_add(ATTRIBUTES_BYTES_MAX));
    results.fold(request.tag.len() + CACHED_BYTES_MAX, usize::saturating_add)
}

impl<'a> Compound<'a> {
    pub(super) fn new(
        server: &'a Server,
        peer: &'a Peer,
        call: &'a Call,
        reply_bytes_max: usize,
        output: &'a mut Encoder,
    ) -> Self {
        Self {
            start: output.len(),
            limit: (reply_bytes_max, Status::REP_TOO_BIG),
            current: Place::Nowhere.into(),
            saved: Place::Nowhere.into(),
            minor_version: 1,
            lease: None,
            entered: None,
            local: None,
            change_id: None,
            server,
            peer,
            call,
            output,
        }
    }

    /// Goes on from where another gateway is.
    pub(super) fn resume(&mut self, context: &Context, lease: Option<Arc<Lease>>) {
        (self.minor_version, self.lease) = (context.minor_version, lease);
        (self.current, self.saved) = (context.current, context.saved);
        (self.change_id, self.limit) = (context.change_id, context.limit);
    }

    /// The limit for a holder that appends the next results to an empty reply.
    pub(super) fn limit_of_rest(&self) -> (usize, Status) {
        let bytes = self.output.len() - self.start;
        (self.limit.0.saturating_sub(bytes), self.limit.1)
    }

    /// Appends `COMPOUND4res`.
    pub(super) async fn run(mut self, request: &Request) {
        self.minor_version = request.minor_version;
        let is_served = matches!(request.minor_version, 1 | 2);
        let status_mark = self.output.placeholder();
        self.output.opaque(&request.tag);
        let results = self.output.placeholder();
        let status = match request.operations.first() {
            _ if !is_served => Status::MINOR_VERS_MISMATCH,
            None => Status::OK,
            Some((_, Operation::Sequence(sequence))) => {
                self.run_in_session(request, sequence, results).await
            }
            Some((opcode, operation)) => {
                self.output.patch(results, 1);
                let refusal = match *opcode {
                    Opcode::ILLEGAL | Opcode::SEQUENCE => None,
                    Opcode::EXCHANGE_ID
                    | Opcode::CREATE_SESSION
                    | Opcode::DESTROY_SESSION
                    | Opcode::DESTROY_CLIENTID
                    | Opcode::BIND_CONN_TO_SESSION => {
                        (request.count > 1).then_some(Status::NOT_ONLY_OP)
                    }
                    _ => Some(Status::OP_NOT_IN_SESSION),
                };
                match refusal {
                    Some(status) => self.refuse(*opcode, status),
                    None => self.step(*opcode, operation).await,
                }
            }
        };
        self.output.patch(status_mark, status.0);
    }

    async fn run_in_session(
        &mut self,
        request: &Request,
        sequence: &Sequence,
        results: Mark,
    ) -> Status {
        self.output.patch(results, 1);
        let (session, admission) = match self.begin(request, sequence) {
            Ok(begun) => begun,
            Err(status) => return self.refuse(Opcode::SEQUENCE, status),
        };
        self.server
            .count(Opcode::SEQUENCE, Status::OK, std::time::Duration::ZERO);
        if let Admission::Replay(reply) = admission {
            self.output.truncate(results);
            self.output.fixed(&reply.results);
            return reply.status;
        }
        let highest_slot = session.limits.slots - 1;
        self.output.u32(Opcode::SEQUENCE.0).u32(Status::OK.0);
        self.output
            .fixed(&session.id.0)
            .u32(sequence.number)
            .count(sequence.slot);
        self.output.count(highest_slot).count(highest_slot).u32(0);
        if let Admission::Uncached = admission {
            let Some((opcode, _)) = request.operations.get(1) else {
                return Status::OK;
            };
            self.output.patch(results, 2);
            return self.refuse(*opcode, Status::RETRY_UNCACHED_REP);
        }
        self.lease = Some(Arc::clone(&session.lease));
        session.lease.begin_request();
        let (mut status, mut index) = (Status::OK, 1);
        while let Some((opcode, operation)) = request.operations.get(index)
            && status == Status::OK
        {
            let count;
            (count, status) = match operation {
                Operation::DestroySession(id) if *id == session.id && index + 1 < request.count => {
                    (1, self.refuse(*opcode, Status::NOT_ONLY_OP))
                }
                _ => {
                    self.advance_once(&session, (request, index), sequence)
                        .await
                }
            };
            index += count;
            let count = u32::try_from(index).expect("a request has few operations");
            self.output.patch(results, count);
        }
        session.lease.end_request(self.server.env.now());
        let fits = self.output.len() - results.offset() <= session.limits.cached_bytes;
        let reply = fits.then(|| CachedReply {
            status,
            results: self.output.copy_from(results),
        });
        session.finish(sequence.slot, reply);
        status
    }

    /// SEQUENCE (RFC 8881 18.46).
    fn begin(
        &mut self,
        request: &Request,
        sequence: &Sequence,
    ) -> Outcome<(Arc<Session>, Admission)> {
        let session = self.server.clients().renew(
            (sequence.session, &self.peer.security),
            self.server.env.now(),
        );
        let Some(session) = session else {
            self.expect_repetition(request, sequence);
            return Err(Status::BADSESSION);
        };
        let limits = session.limits;
        if self.call.header_bytes + self.call.arguments.len() > limits.request_bytes {
            return Err(Status::REQ_TOO_BIG);
        }
        if request.count > limits.operations {
            return Err(Status::TOO_MANY_OPS);
        }
        self.limit.0 = self.limit.0.min(limits.reply_bytes);
        if sequence.must_cache && limits.cached_bytes < self.limit.0 {
            self.limit = (limits.cached_bytes, Status::REP_TOO_BIG_TO_CACHE);
        }
        self.check_room(RESULT_HEADER_BYTES + SEQUENCE_BYTES)?;
        let uid = self.call.user.as_ref().map_or(u32::MAX, |user| user.uid);
        let compared = &request.body()[..request.body().len().min(COMPARED_BYTES_MAX)];
        let admission = session.begin(sequence, RequestId::of(&[&uid.to_be_bytes(), compared]))?;
        Ok((session, admission))
    }

    /// The session of `request` is gone, perhaps with a node that has executed its changes.
    fn expect_repetition(&self, request: &Request, sequence: &Sequence) {
        let (mut current, mut saved) = (None, None);
        for (index, (_, operation)) in request.operations.iter().enumerate() {
            if let Some(change) = NameChange::of(operation, current, saved) {
                let (id, now) = (change_id(sequence, index), self.server.env.now());
                self.server
                    .retries()
                    .expect(self.peer.address, change, id, now);
            }
            match operation {
                Operation::PutHandle(file) => current = *file,
                Operation::SaveHandle => saved = current,
                Operation::RestoreHandle => current = saved,
                Operation::Lookup(_) | Operation::LookupParent => current = None,
                Operation::Create(_) | Operation::Open(_) => current = None,
                _ => {}
            }
        }
    }

    /// As [`Compound::advance`], but a change of names that is repeated gets its first result.
    async fn advance_once(
        &mut self,
        session: &Session,
        at @ (request, index): (&Request, usize),
        sequence: &Sequence,
    ) -> (usize, Status) {
        let (current, saved) = (self.current.place.file(), self.saved.place.file());
        let change = NameChange::of(&request.operations[index].1, current, saved);
        self.change_id = change.map(|change| {
            let original = self.server.retries().take(self.peer.address, change);
            original.unwrap_or_else(|| change_id(sequence, index))
        });
        let advanced = self.advance(session, at).await;
        if let Some((change, id)) = change.zip(self.change_id.take())
            && matches!(advanced, (1, Status::DELAY | Status::GRACE))
        {
            (self.server.retries()).expect(self.peer.address, change, id, self.server.env.now());
        }
        advanced
    }

    /// Runs one operation here, or some at their share's holder. Returns their number and the last
    /// status.
    async fn advance(
        &mut self,
        session: &Session,
        at @ (request, index): (&Request, usize),
    ) -> (usize, Status) {
        let (opcode, operation) = &request.operations[index];
        if let Some(share) = self
            .share_for(operation)
            .filter(|it| self.local != Some(*it))
        {
            if self.entered.as_ref().is_none_or(|it| it.share != share) {
                self.entered = None;
                let size = (
                    self.call.arguments.len() + self.limit.0,
                    session.limits.slots,
                );
                self.entered = session.admission.enter(&self.server.env, share, size).await;
            }
            let ran = match self.entered {
                Some(_) => self.run_at_holder(&session.tokens, share, at).await,
                None => Err(Status::DELAY),
            };
            match ran {
                Ok(Some(ran)) => return ran,
                Ok(None) => self.local = Some(share),
                Err(status) => return (1, self.refuse(*opcode, status)),
            }
        }
        let running = match self.local.filter(|_| operation.changes_files()) {
            Some(share) => Some(self.enter_fence(session, share).await),
            None => None,
        };
        // While this waited, the client may have moved to another gateway, and sent a newer change.
        if running.is_some() && !self.peer.is_alive(&self.server.env).await {
            return (1, self.refuse(*opcode, Status::DELAY));
        }
        (1, self.step(*opcode, operation).await)
    }

    /// Passes the fence of a share that this node holds.
    async fn enter_fence(&self, session: &Session, share: VirtualDiskId) -> Running {
        let (server, host) = (self.server, (share, self.peer.address));
        loop {
            let token = session.tokens.get(share, None);
            match server.fences.enter(host, token, server.env.now()).await {
                Ok(running) => return running,
                Err(token) => session.tokens.set(share, None, token),
            }
        }
    }

    /// Runs one operation, and appends its result.
    pub(super) async fn step(&mut self, opcode: Opcode, operation: &Operation) -> Status {
        let began = self.server.env.now();
        self.output.u32(opcode.0);
        let (status_mark, body) = (self.output.placeholder(), self.output.mark());
        let room = match operation.has_effect() {
            true => self.check_room(CHANGE_RESULT_BYTES_MAX),
            false => Ok(()),
        };
        let outcome = match room {
            Ok(()) => self.execute(operation).await,
            Err(status) => Err(status),
        };
        let has_ended = self.lease.as_ref().is_some_and(|lease| lease.has_ended());
        let status = match outcome {
            Ok(()) => self.check_room(0).err().unwrap_or(Status::OK),
            Err(Status::DENIED) => self.check_room(0).err().unwrap_or(Status::DENIED),
            // The client would give its locks up. Its retry shows it the restart, and it reclaims.
            Err(Status::BAD_STATEID) if has_ended => Status::DELAY,
            Err(status) => status,
        };
        self.output.patch(status_mark, status.0);
        if !matches!(status, Status::OK | Status::DENIED) {
            self.output.truncate(body);
            self.end_failure(opcode);
        }
        self.server
            .count(opcode, status, self.server.env.now().since(began));
        status
    }

    /// Appends the result of an operation that is not run.
    fn refuse(&mut self, opcode: Opcode, status: Status) -> Status {
        self.output.u32(opcode.0).u32(status.0);
        self.end_failure(opcode);
        self.server.count(opcode, status, std::time::Duration::ZERO);
        status
    }

    /// SETATTR alone has a result after any status.
    fn end_failure(&mut self, opcode: Opcode) {
        if opcode == Opcode::SETATTR {
            Bitmap::default().encode(self.output);
        }
    }

    /// The length of the reply so far, and of an error of the next operation.
    fn used_bytes(&self) -> usize {
        RPC_HEADER_BYTES + self.output.len() - self.start + RESULT_HEADER_BYTES + 4
    }

    /// How many bytes may still be appended.
    pub(super) fn room(&self) -> usize {
        self.limit.0.saturating_sub(self.used_bytes())
    }

    pub(super) fn check_room(&self, bytes: usize) -> Outcome {
        match self.used_bytes().saturating_add(bytes) <= self.limit.0 {
            true => Ok(()),
            false => Err(self.limit.1),
        }
    }

    /// The lease of the session's client.
    pub(super) fn lease(&self) -> &Arc<Lease> {
        (self.lease.as_ref()).expect("only SEQUENCE may precede this operation")
    }

    pub(super) fn asking(&self, file: FileHandle) -> Asking<'_> {
        Asking {
            lease: self.lease(),
            file,
            now: self.server.env.now(),
        }
    }

    /// `id`, or what it stands for (RFC 8881 16.2.3.1.2).
    pub(super) fn stateid(&self, id: Stateid) -> Stateid {
        match id {
            Stateid::CURRENT => self.current.stateid,
            _ => id,
        }
    }

    /// The current file. In the pseudo root, the operation fails with `in_root`.
    pub(super) async fn target(&self, in_root: Status) -> Outcome<Target> {
        match self.current.place {
            Place::Nowhere => Err(Status::NOFILEHANDLE),
            Place::PseudoRoot => Err(in_root),
            Place::File(file) => self.admit(file).await,
        }
    }

    /// The current file, for an operation that changes it.
    pub(super) async fn writable(&self, in_root: Status) -> Outcome<Target> {
        let target = self.target(in_root).await?;
        (!target.is_read_only).then_some(target).ok_or(Status::ROFS)
    }

    /// Checks `file` against the exports of its share.
    pub(super) async fn admit(&self, file: FileHandle) -> Outcome<Target> {
        let Server { env, shares, .. } = self.server;
        let share = Wait::new(env, self.peer)
            .retry(|| shares.share_of(file))
            .await?;
        let client = (self.peer, &self.peer.security);
        let Admitted {
            mut caller,
            is_read_only,
        } = exports::admit_over(&share, client, self.call.user.as_ref())?;
        self.peer.uses.record(file.share, env.now());
        caller.request = self.change_id;
        Ok(Target {
            file,
            caller,
            is_read_only,
        })
    }

    /// The file system of `target`, which this node was found to hold.
    pub(super) async fn files(&self, target: &Target) -> Outcome<FileSystem> {
        let route = route(&*self.server.shares, self.peer, target.file.share).await?;
        match route {
            // While this waited, the client may have sent it to another node, and then a newer change.
            Route::Here(files) if self.peer.is_alive(&self.server.env).await => Ok(files),
            _ => Err(Status::DELAY),
        }
    }

    /// The same with its state.
    pub(super) async fn attached(&self, target: &Target) -> Outcome<Arc<Attached>> {
        let share = match self.server.find_attached(target.file.share) {
            Some(attached) => attached,
            None => self.server.attach(self.files(target).await?).await?,
        };
        // A forwarded operation is for one attachment, and its client may be bound to that.
        let wanted = self.peer.held.as_ref().map(FileSystem::attachment);
        let is_current = wanted.is_none_or(|wanted| wanted == share.files.attachment());
        is_current.then_some(share).ok_or(Status::DELAY)
    }
}

/// Names the operation `index` of one request, for all time.
fn change_id(sequence: &Sequence, index: usize) -> RequestId {
    let index = u32::try_from(index).expect("a request has few operations");
    RequestId::of(&[
        &sequence.session.0,
        &(sequence.slot as u64).to_be_bytes(),
        &sequence.number.to_be_bytes(),
        &index.to_be_bytes(),
    ])
}
