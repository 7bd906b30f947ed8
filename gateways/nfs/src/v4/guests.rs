//! The holder's side of forwarding: the *guests*, which are clients of other gateways, and their
//! operations.
//!
//! Invariants: a guest has a lease for each share. It expires when its gateway says that the client's
//! has, or has said nothing for a grace period. An ended one is remembered while its gateway asks.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use hedgerow_env::{Instant, VirtualDiskId};

use super::clients::{CLIENTS_MAX, COURTESY};
use super::compound::Compound;
use super::grace::GRACE_PERIOD;
use super::lease::{LEASE, Lease};
use super::remote::{Context, Summary};
use super::request::{Operation, Request};
use super::wire::{ClientId, Status};
use super::{NO_PANIC, Server};
use crate::rpc::{Call, Peer};
use crate::xdr::{Decoder, Encoder, XdrError};

/// The procedure with which a gateway renews its clients' leases. Clients cannot call it.
pub(super) const RENEW: u32 = 1000;
/// Of all shares together: about 5 MiB.
const GUESTS_MAX: usize = 16_384;

/// What a gateway says of one client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Renewal {
    pub(super) client: ClientId,
    /// The time since the client's last request.
    age: Duration,
    has_reclaimed: bool,
    has_left: bool,
}

impl Renewal {
    pub(super) fn of(lease: &Lease, has_left: bool, now: Instant) -> Self {
        Self {
            client: lease.client,
            age: lease.age(now),
            has_reclaimed: lease.has_reclaimed(),
            has_left,
        }
    }

    pub(super) fn encode(self, output: &mut Encoder) {
        let age_ms = u32::try_from(self.age.as_millis()).unwrap_or(u32::MAX);
        output.u64(self.client.0).u32(age_ms);
        output.bool(self.has_reclaimed).bool(self.has_left);
    }

    pub(super) fn decode(input: &mut Decoder) -> Result<Self, XdrError> {
        Ok(Self {
            client: ClientId(input.u64()?),
            age: Duration::from_millis(input.u32()?.into()),
            has_reclaimed: input.bool()?,
            has_left: input.bool()?,
        })
    }

    fn apply(self, lease: &Lease, now: Instant) {
        let age_ns = u64::try_from(self.age.as_nanos()).unwrap_or(u64::MAX);
        lease.set_renewed(match self.age > LEASE {
            true => Instant::from_nanoseconds(now.as_nanoseconds().saturating_sub(age_ns)),
            false => now + GRACE_PERIOD.saturating_sub(LEASE),
        });
        if self.has_reclaimed {
            lease.complete_reclaim();
        }
    }
}

/// The holder's answer to a [`Renewal`].
#[derive(Debug, Clone, Copy)]
pub(super) enum Verdict {
    /// The client has state here, or had some a moment ago.
    Kept,
    Idle,
    /// It may believe to have state that it has not.
    Lost,
}

/// Each lease, with when its gateway last spoke of it.
pub(super) type Guests = BTreeMap<(VirtualDiskId, ClientId), (Arc<Lease>, Instant)>;

impl Server {
    fn guests(&self) -> MutexGuard<'_, Guests> {
        self.guests.lock().expect(NO_PANIC)
    }

    /// Runs what another gateway has forwarded. Appends the results, and returns the summary.
    pub(crate) async fn serve_forwarded(
        &self,
        (peer, call): (&mut Peer, &Call),
        mut context: Decoder,
        output: &mut Encoder,
    ) -> Result<Encoder, XdrError> {
        let share = peer.held.as_ref().ok_or(XdrError::Undefined)?.root().share;
        self.start_sweeping();
        if call.procedure == RENEW {
            let input = &mut Decoder::new(call.arguments.clone());
            for renewal in input.array(CLIENTS_MAX, Renewal::decode)? {
                output.u32(self.renew_guest(share, renewal) as u32);
            }
            return Ok(Encoder::default());
        }
        let context = Context::decode(&mut context)?;
        peer.security = context.security.clone();
        let peer = &*peer;
        let (minor_version, encoded) = (context.minor_version, call.arguments.clone());
        let request = Request::of(Bytes::new(), minor_version, context.count, encoded)?;
        // An attachment that was lost ends its leases now, and not in the middle of this run.
        self.find_attached(share);
        let opens = (request.operations.iter()).any(|(_, it)| matches!(it, Operation::Open(_)));
        let lease = self.guest(share, peer, &context, opens);
        let mut compound = Compound::new(self, peer, call, 0, output);
        compound.resume(&context, lease.clone());
        let (mut count, mut status) = (0, Status::DELAY);
        let enter = |token| (self.fences).enter((share, peer.address), token, self.env.now());
        let running = OptionFuture::from(context.token.map(enter))
            .await
            .transpose();
        let is_valid = running.is_ok() && lease.as_ref().is_some_and(|lease| !lease.has_ended());
        for (opcode, operation) in request.operations.iter().filter(|_| is_valid) {
            (count, status) = (count + 1, compound.step(*opcode, operation).await);
            compound.change_id = None;
            if status != Status::OK {
                break;
            }
        }
        let summary = Summary {
            count,
            status,
            current: compound.current,
            has_ended: lease.is_some_and(|lease| lease.has_ended()),
            token: running.err(),
        };
        Ok(summary.encode())
    }

    /// The client's lease, which is kept only if it `opens`. `None` if there are too many.
    fn guest(
        &self,
        share: VirtualDiskId,
        peer: &Peer,
        context: &Context,
        opens: bool,
    ) -> Option<Arc<Lease>> {
        let (mut guests, now, client) = (self.guests(), self.env.now(), context.renewal.client);
        let lease = match guests.get_mut(&(share, client)) {
            Some((lease, heard)) => {
                *heard = now;
                Arc::clone(lease)
            }
            None => {
                let (origin, budget) = ((peer.address, peer.gateway), self.state_budget.half());
                let lease = Arc::new(Lease::new(client, context.owner, origin, budget, now));
                if opens {
                    (guests.len() < GUESTS_MAX).then_some(())?;
                    guests.insert((share, client), (Arc::clone(&lease), now));
                }
                lease
            }
        };
        context.renewal.apply(&lease, now);
        Some(lease)
    }

    fn renew_guest(&self, share: VirtualDiskId, renewal: Renewal) -> Verdict {
        let (now, attached) = (self.env.now(), self.find_attached(share));
        let lease = self.guests().get_mut(&(share, renewal.client)).map(|it| {
            it.1 = now;
            Arc::clone(&it.0)
        });
        let Some(lease) = lease.filter(|lease| !lease.has_ended()) else {
            return Verdict::Lost;
        };
        renewal.apply(&lease, now);
        if renewal.has_left {
            self.end_guest(share, &lease);
        }
        let is_known = attached.is_some_and(|share| {
            share.change(|state| {
                state.note_reclaimed(&lease);
                state.knows(lease.client)
            })
        });
        if is_known {
            Verdict::Kept
        } else {
            Verdict::Idle
        }
    }

    /// Drops a guest's state, without a grace period.
    pub(super) fn end_guest(&self, share: VirtualDiskId, lease: &Lease) {
        lease.end();
        if let Some(share) = self.find_attached(share) {
            share.change(|state| state.drop_client(lease.client, false, self.env.now()));
        }
    }

    /// Forgets the guests whose gateways have been silent for too long.
    pub(super) fn sweep_guests(&self, now: Instant) {
        let is_gone = |_: &_, (_, heard): &mut (_, Instant)| now.since(*heard) > COURTESY;
        let gone: Vec<_> = self.guests().extract_if(.., is_gone).collect();
        for ((share, _), (lease, _)) in gone {
            self.end_guest(share, &lease);
        }
    }
}
