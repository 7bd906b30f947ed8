//! The operations on client ids and sessions, apart from SEQUENCE.

use hedgerow_env::HostSecurity;
use hedgerow_namespace::files::RequestId;

use crate::starttls::encode_security;
use crate::v4::clients::Principal;
use crate::v4::compound::{Compound, Place};
use crate::v4::request::{CreateSession, ExchangeId};
use crate::v4::wire::{ClientId, ClientOwner, Outcome, SessionId, Status};
use crate::xdr::Encoder;

/// The server's owner and scope. They are the same on every node, so that a client reclaims after
/// a move. It does not take two nodes for one, since they give it different client ids.
const SERVER_NAME: &[u8] = b"hedgerow";
/// `EXCHGID4_FLAG_USE_NON_PNFS` and `EXCHGID4_FLAG_CONFIRMED_R`.
const NON_PNFS: u32 = 0x1_0000;
const CONFIRMED: u32 = 0x8000_0000;
/// `CDFS4_FORE`.
const FORE_CHANNEL: u32 = 1;

impl Compound<'_> {
    fn principal(&self) -> Principal {
        Principal {
            security: self.peer.security.clone(),
            address: self.peer.address,
            gateway: self.peer.gateway,
            tenure: self.server.shares.tenure(),
            uid: self.call.user.as_ref().map(|user| user.uid),
        }
    }

    /// A host is one owner for each kind of connection. Linux would take equal client ids for one
    /// server, and send the calls of a mount with TLS over that of a mount without. Nor can a host
    /// end another's client id by using its name.
    fn owner_over_connection(&self, owner: ClientOwner) -> ClientOwner {
        if self.peer.security == HostSecurity::Plaintext {
            return owner;
        }
        let mut security = Encoder::new();
        encode_security(&self.peer.security, &mut security);
        ClientOwner(RequestId::of(&[&owner.0, &security.into_bytes()]).0)
    }

    pub(super) fn exchange_id(&mut self, request: &ExchangeId) -> Outcome {
        let owner = self.owner_over_connection(request.owner);
        let request = &ExchangeId { owner, ..*request };
        let (server, principal) = (self.server, self.principal());
        let fresh = ClientId(u64::from_be_bytes(server.unique()));
        server.remove_outdated();
        let exchanged = server.change_clients(false, |clients| {
            clients.exchange(request, principal, fresh, server.env.now())
        })?;
        let flags = NON_PNFS | if exchanged.is_confirmed { CONFIRMED } else { 0 };
        self.output
            .u64(exchanged.client.0)
            .u32(exchanged.next_sequence)
            .u32(flags);
        // No state protection; the owner; the scope; no implementation id.
        self.output
            .u32(0)
            .u64(0)
            .opaque(SERVER_NAME)
            .opaque(SERVER_NAME)
            .count(0);
        Ok(())
    }

    pub(super) fn create_session(&mut self, request: &CreateSession) -> Outcome {
        let (server, principal) = (self.server, self.principal());
        let fresh = SessionId(server.unique());
        let created = server.change_clients(false, |clients| {
            clients.create_session(request, principal, fresh, server.env.now())
        })?;
        self.output
            .fixed(&created.id.0)
            .u32(created.sequence)
            .u32(0);
        created.fore.encode(self.output);
        created.back.encode(self.output);
        Ok(())
    }

    pub(super) fn destroy_session(&self, id: SessionId) -> Outcome {
        self.server.change_clients(false, |clients| {
            clients.destroy_session(id, &self.peer.security)
        })
    }

    pub(super) async fn destroy_client(&self, id: ClientId) -> Outcome {
        self.server
            .change_clients(false, |clients| clients.destroy(id, &self.peer.security))?;
        // So that a restart just after an unmount waits for nobody. The sweep retries errors.
        for share in self.server.all_attached() {
            if !share.change(|state| state.records.is_saved()) {
                share.save().await.unwrap_or(());
            }
        }
        Ok(())
    }

    pub(super) fn bind_connection(&mut self, id: SessionId) -> Outcome {
        if self.lease.is_some() {
            return Err(Status::NOT_ONLY_OP);
        }
        let session = self
            .server
            .clients()
            .renew((id, &self.peer.security), self.server.env.now());
        self.output.fixed(&session.ok_or(Status::BADSESSION)?.id.0);
        self.output.u32(FORE_CHANNEL).bool(false);
        Ok(())
    }

    pub(super) fn complete_reclaim(&self, is_one_file_system: bool) -> Outcome {
        // That form follows a migration, and no share is reported as moved (RFC 8881 18.51.3).
        if is_one_file_system {
            return (self.current.place != Place::Nowhere)
                .then_some(())
                .ok_or(Status::NOFILEHANDLE);
        }
        let lease = self.lease();
        if !lease.complete_reclaim() {
            return Err(Status::COMPLETE_ALREADY);
        }
        self.server.end_grace_for(lease);
        self.server.tell_holders(lease, false);
        Ok(())
    }
}
