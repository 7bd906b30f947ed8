//! The gateway's side of forwarding. Sessions stay here; each *run* of operations within a share goes
//! to that share's holder, as the client has encoded it.
//!
//! Invariants: a change of names is the first of its run, so this node knows its id. If the outcome of
//! a run with an open or a lock is unknown, the client is shown a restart, and reclaims what it
//! believes to have.

use bytes::Bytes;
use hedgerow_env::{HostSecurity, VirtualDiskId};
use hedgerow_namespace::files::{FileError, FileHandle, RemoteHolder, RequestId, Route};

use super::compound::{Compound, Place, Position};
use super::fences::{Token, Tokens};
use super::guests::Renewal;
use super::pseudo_root;
use super::request::{OPERATIONS_MAX, Operation, Request};
use super::retries::NameChange;
use super::wire::{ClientOwner, Opcode, Outcome, Stateid, Status};
use crate::forward::{Answer, forward};
use crate::rpc::Call;
use crate::starttls::{decode_security, encode_security};
use crate::wait::Wait;
use crate::xdr::{Decoder, Encoder, XdrError};

/// What the holder needs of a COMPOUND besides the operations.
pub(super) struct Context {
    pub(super) minor_version: u32,
    pub(super) count: usize,
    pub(super) renewal: Renewal,
    pub(super) owner: ClientOwner,
    pub(super) current: Position,
    pub(super) saved: Position,
    pub(super) change_id: Option<RequestId>,
    /// What is left for the reply, and the error beyond it.
    pub(super) limit: (usize, Status),
    /// The session's token, if the run changes files.
    pub(super) token: Option<Token>,
    /// Of the client's connection.
    pub(super) security: HostSecurity,
}

impl Context {
    fn encode(&self) -> Encoder {
        let mut output = Encoder::new();
        self.renewal
            .encode(output.u32(self.minor_version).count(self.count));
        self.current.encode(output.fixed(&self.owner.0));
        self.saved.encode(&mut output);
        output.optional(self.change_id, |output, id| _ = output.fixed(&id.0));
        output.count(self.limit.0).u32(self.limit.1.0);
        encode_token(&mut output, self.token);
        encode_security(&self.security, &mut output);
        output
    }

    pub(super) fn decode(input: &mut Decoder) -> Result<Self, XdrError> {
        Ok(Self {
            minor_version: input.u32()?,
            count: (input.u32()? as usize).min(OPERATIONS_MAX),
            renewal: Renewal::decode(input)?,
            owner: ClientOwner(input.fixed()?),
            current: Position::decode(input)?,
            saved: Position::decode(input)?,
            change_id: input.optional(Decoder::fixed)?.map(RequestId),
            limit: (input.u32()? as usize, Status(input.u32()?)),
            token: decode_token(input)?,
            security: decode_security(input)?,
        })
    }
}

fn encode_token(output: &mut Encoder, token: Option<Token>) {
    output.optional(token, |output, token| _ = output.u64(token.0));
}

fn decode_token(input: &mut Decoder) -> Result<Option<Token>, XdrError> {
    Ok(input.optional(Decoder::u64)?.map(Token))
}

/// What came of a run besides its results.
pub(super) struct Summary {
    /// The operations that have a result, and the status of the last.
    pub(super) count: usize,
    pub(super) status: Status,
    pub(super) current: Position,
    /// The holder has ended the client's lease.
    pub(super) has_ended: bool,
    /// Nothing has run, since the run needs this token.
    pub(super) token: Option<Token>,
}

impl Summary {
    pub(super) fn encode(&self) -> Encoder {
        let mut output = Encoder::new();
        self.current
            .encode(output.count(self.count).u32(self.status.0));
        output.bool(self.has_ended);
        encode_token(&mut output, self.token);
        output
    }

    fn decode(input: &mut Decoder) -> Result<Self, XdrError> {
        Ok(Self {
            count: input.u32()? as usize,
            status: Status(input.u32()?),
            current: Position::decode(input)?,
            has_ended: input.bool()?,
            token: decode_token(input)?,
        })
    }
}

impl Position {
    fn encode(self, output: &mut Encoder) {
        self.stateid.encode(match self.place {
            Place::Nowhere => output.opaque(b""),
            Place::PseudoRoot => output.opaque(pseudo_root::HANDLE),
            Place::File(file) => output.opaque(&file.to_bytes()),
        });
    }

    fn decode(input: &mut Decoder) -> Result<Self, XdrError> {
        let place = match &input.opaque(FileHandle::BYTES)?[..] {
            b"" => Place::Nowhere,
            pseudo_root::HANDLE => Place::PseudoRoot,
            bytes => Place::File(FileHandle::from_bytes(bytes).ok_or(XdrError::Undefined)?),
        };
        let stateid = Stateid::decode(input)?;
        Ok(Self { place, stateid })
    }
}

/// Some operations of a request.
struct Run<'a> {
    encoded: Bytes,
    count: usize,
    opens: bool,
    changes_state: bool,
    /// Those of its session, if it changes files.
    tokens: Option<&'a Tokens>,
}

impl<'a> Run<'a> {
    /// The longest that begins at `first`.
    fn of(request: &Request, first: usize, tokens: &'a Tokens) -> Self {
        let anywhere = Some(FileHandle::root(VirtualDiskId(0)));
        let follows = |(_, operation): &&(Opcode, Operation)| {
            let stays = matches!(operation, Operation::GetHandle) || is_within_share(operation);
            stays && NameChange::of(operation, anywhere, anywhere).is_none()
        };
        let count = match request.operations[first].1 {
            Operation::FreeStateid(_) => 1,
            _ => {
                1 + request.operations[first + 1..]
                    .iter()
                    .take_while(follows)
                    .count()
            }
        };
        let operations = || request.operations[first..][..count].iter().map(|it| &it.1);
        Self {
            encoded: request.encoded(first..first + count),
            count,
            opens: operations().any(|it| matches!(it, Operation::Open(_))),
            changes_state: operations().any(Operation::changes_state),
            tokens: operations().any(Operation::changes_files).then_some(tokens),
        }
    }
}

/// Whether it needs the share of the current file, and never leaves it.
fn is_within_share(operation: &Operation) -> bool {
    use Operation::*;
    operation.has_effect()
        || matches!(
            operation,
            Lookup(_)
                | Security(_)
                | ReadDirectory(_)
                | ReadLink
                | Access(_)
                | GetAttributes(_)
                | Verify { .. }
                | Read { .. }
                | Commit
                | TestLock { .. }
                | Extended(_)
        )
}

impl Compound<'_> {
    /// The share whose holder has to run `operation`, if any.
    pub(super) fn share_for(&self, operation: &Operation) -> Option<VirtualDiskId> {
        let file = self.current.place.file();
        match operation {
            Operation::FreeStateid(id) => self.lease().bindings.issuer(self.stateid(*id)),
            Operation::LookupParent | Operation::SecurityNoName { is_parent: true } => {
                Some(file.filter(|file| !pseudo_root::is_child(*file))?.share)
            }
            _ => Some(file.filter(|_| is_within_share(operation))?.share),
        }
    }

    /// Has the holder of `share` run operations from `first` on, and appends their results. Returns
    /// their number and the last status, or `None` if this node is the holder.
    pub(super) async fn run_at_holder(
        &mut self,
        tokens: &Tokens,
        share: VirtualDiskId,
        (request, first): (&Request, usize),
    ) -> Outcome<Option<(usize, Status)>> {
        let Some((summary, answer)) = self
            .ask_holder(share, || Run::of(request, first, tokens))
            .await?
        else {
            return Ok(None);
        };
        answer.append_to(self.output);
        self.current = summary.current;
        Ok(Some((summary.count, summary.status)))
    }

    /// TEST_STATEID at the holder of `share`, or `None` if that is this node.
    pub(super) async fn test_at_holder(
        &self,
        share: VirtualDiskId,
        id: Stateid,
    ) -> Outcome<Option<Status>> {
        let run = || {
            let mut encoded = Encoder::new();
            id.encode(encoded.u32(Opcode::TEST_STATEID.0).count(1));
            Run {
                encoded: encoded.into_bytes(),
                count: 1,
                opens: false,
                changes_state: false,
                tokens: None,
            }
        };
        match self.ask_holder(share, run).await? {
            Some((summary, _)) if summary.status != Status::OK => Err(summary.status),
            Some((_, answer)) => {
                let mut results = answer.results();
                let _opcode_status_and_count = results.fixed::<12>()?;
                Ok(Some(Status(results.u32()?)))
            }
            None => Ok(None),
        }
    }

    async fn ask_holder<'a>(
        &self,
        share: VirtualDiskId,
        run: impl Fn() -> Run<'a>,
    ) -> Outcome<Option<(Summary, Answer)>> {
        let (server, lease) = (self.server, self.lease());
        let mut wait = Wait::new(&server.env, self.peer);
        loop {
            let route = match server.find_attached(share) {
                Some(attached) => Ok(Route::Here(attached.files.clone())),
                None => server.shares.route(share).await,
            };
            let error = match route {
                Ok(Route::Here(files)) => {
                    let is_current = server.check_binding(lease, share, files.attachment());
                    return is_current.then_some(None).ok_or(Status::DELAY);
                }
                Ok(Route::Away(holder)) => match Box::pin(self.send(holder, run())).await? {
                    Ok(answered) => return Ok(Some(answered)),
                    Err(error) => error,
                },
                Err(error) => error,
            };
            if !wait.should_retry(&error).await {
                return Err(error.into());
            }
        }
    }

    /// After the inner error the run may be sent again.
    async fn send(
        &self,
        holder: RemoteHolder,
        run: Run<'_>,
    ) -> Outcome<Result<(Summary, Answer), FileError>> {
        let (server, lease) = (self.server, self.lease());
        if let Some(file) = self.current.place.file()
            && let Ok(share) = server.shares.share_of(file).await
        {
            // The holder decides. This only tells the connection what kind of client it has.
            let client = (self.peer, &self.peer.security);
            drop(crate::exports::admit_over(&share, client, None));
        }
        let is_alive = self.peer.is_alive(&server.env).await;
        // This ends the leases that had state here while this node held the share.
        server.find_attached(holder.share);
        let is_current = server.check_binding(lease, holder.share, holder.attachment);
        if !is_current || lease.has_ended() || !is_alive {
            return Err(Status::DELAY);
        }
        let context = Context {
            minor_version: self.minor_version,
            count: run.count,
            renewal: Renewal::of(lease, false, server.env.now()),
            owner: lease.owner,
            current: self.current,
            saved: self.saved,
            change_id: self.change_id,
            limit: self.limit_of_rest(),
            token: (run.tokens).map(|it| it.get(holder.share, Some(holder.attachment))),
            security: self.peer.security.clone(),
        };
        let call = Call {
            arguments: run.encoded,
            ..self.call.clone()
        };
        if run.opens {
            lease.bindings.begin_open(holder);
        }
        let (to, bytes) = ((&*server.shares, holder), context.limit.0);
        let answer = forward(to, (self.peer, &call), bytes, context.encode()).await;
        if run.opens {
            let may_have_run = !matches!(answer, Err(FileError::Unavailable(_)));
            (lease.bindings).end_open(holder.share, may_have_run, server.env.now());
        }
        let answered = answer.and_then(|mut answer| {
            let summary = Summary::decode(&mut answer.summary).map_err(|_| FileError::Unknown)?;
            Ok((summary, answer))
        });
        match &answered {
            Ok((summary, _)) => {
                if summary.has_ended {
                    server.restart(lease);
                }
                if let Some((tokens, token)) = run.tokens.zip(summary.token) {
                    tokens.set(holder.share, Some(holder.attachment), token);
                    let reason = "the holder has a new fencing token";
                    return Ok(Err(FileError::Unavailable(reason.into())));
                }
                if summary.count == 0 {
                    return Err(Status::DELAY);
                }
            }
            Err(FileError::Unknown) if run.changes_state => lease.bindings.doubt(holder.share),
            Err(_) => {}
        }
        Ok(answered)
    }
}
