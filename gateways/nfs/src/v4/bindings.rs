//! [`Bindings`]: the shares of other nodes in which a client of this gateway has state, and the
//! renewal of its lease there.
//!
//! Invariants: a client is bound to an attachment before it can get state there, and until that holder
//! has said that it has none. A bound client reaches no other attachment of that share: it is shown a
//! restart, and reclaims under a new client id.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Instant, VirtualDiskId};
use hedgerow_namespace::files::{FileError, RemoteHolder, Route};

use super::guests::{RENEW, Renewal, Verdict};
use super::lease::Lease;
use super::wire::Stateid;
use super::{NO_PANIC, Server};
use crate::dispatch::SMALL_REPLY_BYTES;
use crate::forward::forward;
use crate::rpc::{Call, Peer, program};
use crate::xdr::Encoder;

/// Between two renewals at a holder. It also bounds how late an idle gateway notices a new holder.
const RENEWAL_PERIOD: Duration = Duration::from_secs(3);

#[derive(Debug)]
struct Binding {
    attachment: u64,
    /// Its opens that are under way, and when the last one ended.
    opening: usize,
    opened: Instant,
    /// One of them may have been executed.
    has_opened: bool,
    /// The client and the holder may disagree on its state.
    is_in_doubt: bool,
}

/// Those of one client.
#[derive(Debug, Default)]
pub(super) struct Bindings(Mutex<BTreeMap<VirtualDiskId, Binding>>);

impl Bindings {
    fn all(&self) -> MutexGuard<'_, BTreeMap<VirtualDiskId, Binding>> {
        self.0.lock().expect(NO_PANIC)
    }

    pub(super) fn shares(&self) -> Vec<VirtualDiskId> {
        self.all().keys().copied().collect()
    }

    /// Whether the client has state in another attachment of `share` than this, or state in doubt.
    pub(super) fn is_stale(&self, share: VirtualDiskId, attachment: u64) -> bool {
        (self.all().get(&share))
            .is_some_and(|binding| binding.attachment != attachment || binding.is_in_doubt)
            && !active(Mutant::HolderChangeUnnoticed)
    }

    /// The share whose holder has issued `id`.
    pub(super) fn issuer(&self, id: Stateid) -> Option<VirtualDiskId> {
        let issuers = self.all();
        let mut all = issuers.iter().map(|(share, it)| (*share, it.attachment));
        let found = all.find(|(share, it)| Stateid::issuer_of(*share, *it) == id.issuer);
        found.map(|(share, _)| share)
    }

    pub(super) fn begin_open(&self, holder: RemoteHolder) {
        let mut all = self.all();
        let binding = all.entry(holder.share).or_insert(Binding {
            attachment: holder.attachment,
            opening: 0,
            opened: Instant::default(),
            has_opened: false,
            is_in_doubt: false,
        });
        binding.opening += 1;
    }

    pub(super) fn end_open(&self, share: VirtualDiskId, may_have_run: bool, now: Instant) {
        let mut all = self.all();
        if let Some(binding) = all.get_mut(&share) {
            (binding.opening, binding.opened) = (binding.opening - 1, now);
            binding.has_opened |= may_have_run;
            if !binding.has_opened && binding.opening == 0 {
                all.remove(&share);
            }
        }
    }

    /// Has the client shown a restart once `share` has a holder. Linux stops all its mounts while it
    /// reclaims, so an earlier one would make them wait for this share.
    pub(super) fn doubt(&self, share: VirtualDiskId) {
        if let Some(binding) = self.all().get_mut(&share) {
            binding.is_in_doubt = true;
        }
    }

    /// Ends the binding unless an open was under way since `asked`. Returns whether it did.
    fn end(&self, share: VirtualDiskId, asked: Instant) -> bool {
        let mut all = self.all();
        let is_quiet = (all.get(&share)).is_some_and(|it| it.opening == 0 && it.opened < asked);
        is_quiet && all.remove(&share).is_some()
    }
}

/// When each share is next renewed; `None` while that is under way.
pub(super) type Renewals = BTreeMap<VirtualDiskId, Option<Instant>>;

impl Server {
    fn renewals(&self) -> MutexGuard<'_, Renewals> {
        self.renewals.lock().expect(NO_PANIC)
    }

    /// Renews the leases of the bound clients in each share that is due.
    pub(super) fn renew_bindings(self: &Arc<Self>, leases: &[Arc<Lease>]) {
        let mut bound = BTreeMap::<_, Vec<_>>::new();
        for lease in leases {
            for share in lease.bindings.shares() {
                bound.entry(share).or_default().push(Arc::clone(lease));
            }
        }
        let (mut renewals, now) = (self.renewals(), self.env.now());
        renewals.retain(|_, due| due.is_none_or(|due| now < due));
        for (share, leases) in bound {
            if renewals.contains_key(&share) {
                continue;
            }
            renewals.insert(share, None);
            let this = Arc::clone(self);
            self.env.spawn("nfs4-renew", async move {
                this.renew(share, leases, false).await;
                (this.renewals()).insert(share, Some(this.env.now() + RENEWAL_PERIOD));
            });
        }
    }

    /// Tells the client's holders now what the next renewal would, or that it `has_left` for good.
    pub(super) fn tell_holders(&self, lease: &Arc<Lease>, has_left: bool) {
        for share in lease.bindings.shares() {
            if let Some(this) = self.this.upgrade() {
                let leases = vec![Arc::clone(lease)];
                let telling = async move { this.renew(share, leases, has_left).await };
                self.env.spawn("nfs4-renew", telling);
            }
        }
    }

    /// After an error the next renewal tries again. The lease of a client that has left runs out.
    async fn renew(&self, share: VirtualDiskId, mut leases: Vec<Arc<Lease>>, have_left: bool) {
        let asked = self.env.now();
        let (attachment, holder) = match self.shares.route(share).await {
            Ok(Route::Here(files)) => (files.attachment(), None),
            Ok(Route::Away(holder)) => (holder.attachment, Some(holder)),
            Err(FileError::Stale) => {
                return (leases.iter()).for_each(|lease| _ = lease.bindings.end(share, asked));
            }
            Err(_) => return,
        };
        leases.retain(|lease| self.check_binding(lease, share, attachment));
        leases.retain(|lease| have_left || !lease.has_ended());
        let Some(holder) = holder else { return };
        let mut arguments = Encoder::new();
        arguments.count(leases.len());
        for lease in &leases {
            Renewal::of(lease, have_left, self.env.now()).encode(&mut arguments);
        }
        let peer = Peer::new(Ipv4Addr::UNSPECIFIED.into(), self.shares.gateway_id());
        let call = Call {
            xid: 0,
            program: program::NFS,
            version: 4,
            procedure: RENEW,
            user: None,
            header_bytes: 0,
            arguments: arguments.into_bytes(),
        };
        let (to, context) = ((&*self.shares, holder), Encoder::default());
        let Ok(answer) = forward(to, (&peer, &call), SMALL_REPLY_BYTES, context).await else {
            return;
        };
        let mut verdicts = answer.results();
        for lease in &leases {
            let verdict = verdicts.u32().unwrap_or(Verdict::Kept as u32);
            let has_ended = verdict != Verdict::Kept as u32 && lease.bindings.end(share, asked);
            if has_ended && verdict == Verdict::Lost as u32 {
                self.restart(lease);
            }
        }
    }

    /// Whether the client may use this attachment. If not, it is shown a restart.
    pub(super) fn check_binding(
        &self,
        lease: &Lease,
        share: VirtualDiskId,
        attachment: u64,
    ) -> bool {
        let is_stale = lease.bindings.is_stale(share, attachment);
        if is_stale {
            self.restart(lease);
        }
        !is_stale
    }
}
