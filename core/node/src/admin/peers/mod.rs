//! Peers: the other clusters with which this one mirrors. Here are their records and operators'
//! requests; docs/protocol/mirroring.md has the protocol.
//!
//! Invariant: a removal needs neither the peer nor a key service.

mod calls;
pub(crate) mod dialer;
mod pairing;
pub(super) mod rules;

use std::sync::Arc;

use futures_util::future::join_all;
use hedgerow_admin::etag;
use hedgerow_env::Env;
use hedgerow_net::Rpc;
use hedgerow_protocol::{
    Edit, Expectation, NodeState, PEER_ADDRESSES_MAX, PeerAdvert, PeerEdit, PeerReach, PeerRecord,
    PeerReply, PeerReport, PeerRequest, RecordTable, RefusalKind, Roles,
};

use self::calls::PeerConnections;
pub(super) use self::dialer::{DialerSlot, PeerDialer};
use crate::admin::access::Access;
use crate::admin::cluster::{ClusterClient, check_expected};
use crate::admin::lookup::Lookup;
use crate::admin::pki::Pki;
use crate::admin::secrets::Secrets;
use crate::control::{AdminError, Pending, match_boxed};

/// Pairs with other clusters, and calls them.
pub(super) struct Peers {
    env: Env,
    rpc: Rpc,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    secrets: Arc<Secrets>,
    pki: Arc<Pki>,
    access: Arc<Access>,
    /// Set on a node that can have peers.
    dialer: DialerSlot,
    connections: PeerConnections,
}

/// What becomes of a record; `None` is no record.
type PeerUpdate<'a> =
    dyn Fn(Option<PeerRecord>) -> Result<Option<PeerRecord>, AdminError> + Sync + 'a;

fn no_such_peer(name: &str) -> AdminError {
    let text = format!("there is no peer {name:?} (CLI: `hedgerow peer list` shows them)");
    AdminError::Refused(RefusalKind::NOT_FOUND, text)
}

fn check_peer(record: &PeerRecord, expected: &Expectation) -> Result<(), AdminError> {
    let what = format!("peer {}", record.name);
    check_expected(expected, &what, &[etag::peer(record)])
}

fn needs_tls() -> AdminError {
    AdminError::invalid(
        "peers need a cluster in which every node requires TLS: see `hedgerow cluster secure \
         --help`",
    )
}

impl Peers {
    pub(super) fn new(
        cluster: &Arc<ClusterClient>,
        lookup: &Arc<Lookup>,
        secrets: &Arc<Secrets>,
        pki: &Arc<Pki>,
        access: &Arc<Access>,
        dialer: DialerSlot,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: cluster.env().clone(),
            rpc: cluster.rpc().clone(),
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            secrets: Arc::clone(secrets),
            pki: Arc::clone(pki),
            access: Arc::clone(access),
            dialer,
            connections: PeerConnections::default(),
        })
    }

    /// False until the process has installed a dialer, which may be after the node's start.
    pub(super) fn can_reach_peers(&self) -> bool {
        self.dialer.get().is_some()
    }

    fn dialer(&self) -> Result<&dyn PeerDialer, AdminError> {
        Ok(self.dialer.get().ok_or_else(needs_tls)?.as_ref())
    }

    async fn peer_record(&self, name: &str) -> Result<Option<PeerRecord>, AdminError> {
        let records = self.lookup.peer_records().await?;
        Ok(records.into_iter().find(|record| record.name == name))
    }

    async fn existing_peer(&self, name: &str) -> Result<PeerRecord, AdminError> {
        (self.peer_record(name).await?).ok_or_else(|| no_such_peer(name))
    }

    #[inline(never)]
    fn update_peer<'a>(&'a self, name: &'a str, change: &'a PeerUpdate<'a>) -> Pending<'a, ()> {
        Box::pin(async move {
            self.cluster
                .update_record::<PeerRecord>(RecordTable::PEERS, name.as_bytes(), change)
                .await?;
            Ok(())
        })
    }

    /// The names of the mirrors with the peer `name`.
    async fn mirrors_naming(&self, name: &str) -> Result<Vec<String>, AdminError> {
        let mut mirrors = self.lookup.mirrors().await?;
        mirrors.retain(|mirror| mirror.peer == name);
        Ok(mirrors.into_iter().map(|mirror| mirror.name).collect())
    }

    /// Refuses to delete the `class` or `tenant` called `name` while `setting` gives it for a peer.
    pub(super) async fn check_no_peer_names(
        &self,
        (what, name): (&str, &str),
        setting: fn(&PeerRecord) -> Option<&str>,
    ) -> Result<(), AdminError> {
        let records = self.lookup.peer_records().await?;
        let Some(peer) = records.iter().find(|it| setting(it) == Some(name)) else {
            return Ok(());
        };
        let peer = &peer.name;
        let text = format!(
            "{what} {name} is set for the standby disks of peer {peer}: choose another, or run \
             `hedgerow peer set {peer} --{what} none`"
        );
        Err(AdminError::Refused(RefusalKind::IN_USE, text))
    }

    /// What this cluster tells a peer for which it has this limit.
    async fn advert(&self, bandwidth: Option<u64>) -> PeerAdvert {
        let topology = self.cluster.known_topology().await;
        let mut proxies = Vec::from_iter(&topology.nodes);
        proxies.retain(|node| node.roles.contains(Roles::PROXY));
        proxies.sort_by_key(|node| (node.state != NodeState::Up, &node.address));
        proxies.truncate(PEER_ADDRESSES_MAX);
        PeerAdvert {
            addresses: proxies.iter().map(|node| node.address.clone()).collect(),
            bandwidth,
            ..PeerAdvert::default()
        }
    }

    #[inline(never)]
    pub(super) fn answer_peers<'a>(
        &'a self,
        request: PeerRequest,
        expected: &'a Expectation,
    ) -> Pending<'a, PeerReply> {
        match_boxed!(request {
            PeerRequest::List(None) =>
                Ok(self.report_peers(self.lookup.peer_records().await?).await),
            PeerRequest::List(Some(name)) => self.report_peer(&name).await,
            PeerRequest::Invite { name, secret, lifetime_seconds, addresses } => {
                let own = self.own_ticket(&name, secret, addresses).await?;
                self.invite_peer(&name, own, lifetime_seconds).await
            },
            PeerRequest::Add { name, ticket, secret, addresses } => {
                let own = self.own_ticket(&name, secret, addresses).await?;
                self.add_peer(&name, own, &ticket).await?;
                let added = self.existing_peer(&name).await?;
                let reach = added.link.is_some().then_some(PeerReach::Both);
                Ok(PeerReply::Peers(vec![self.peer_report(added, reach)]))
            },
            PeerRequest::Set { name, edit } => {
                self.set_peer(&name, &edit, expected).await?;
                self.report_peer(&name).await
            },
            PeerRequest::Remove { name, force } => {
                self.remove_peer(&name, force, expected).await?;
                Ok(PeerReply::Peers(Vec::new()))
            },
        })
    }

    async fn report_peer(&self, name: &str) -> Result<PeerReply, AdminError> {
        let record = self.existing_peer(name).await?;
        Ok(self.report_peers(vec![record]).await)
    }

    async fn report_peers(&self, records: Vec<PeerRecord>) -> PeerReply {
        let reports = records.into_iter().map(|record| async move {
            let reach = self.try_peer(&record).await;
            self.peer_report(record, reach)
        });
        PeerReply::Peers(join_all(reports).await)
    }

    fn peer_report(&self, record: PeerRecord, reach: Option<PeerReach>) -> PeerReport {
        let expires = record.invitation.as_ref().map(|open| open.expires);
        PeerReport {
            addresses: record.addresses().to_vec(),
            bandwidth_limit: record.bandwidth_limit(),
            invited_until: expires.filter(|time| self.env.cluster_time().estimate < *time),
            reach,
            record: PeerRecord {
                link: None,
                invitation: None,
                ..record
            },
        }
    }

    /// Refuses an `edit` that the peer cannot take. Returns the peer's present record.
    pub(super) async fn check_edit(
        &self,
        name: &str,
        edit: &PeerEdit,
        expected: &Expectation,
    ) -> Result<PeerRecord, AdminError> {
        if let Edit::Set(class) = &edit.class {
            self.lookup.class_named(class).await?;
        }
        if let Edit::Set(tenant) = &edit.tenant {
            self.lookup.tenant_named(tenant).await?;
        }
        let record = self.existing_peer(name).await?;
        check_peer(&record, expected)?;
        rules::edited(record.clone(), edit)?;
        Ok(record)
    }

    /// The layer of mirrors has called [`Self::check_edit`].
    async fn set_peer(
        &self,
        name: &str,
        edit: &PeerEdit,
        expected: &Expectation,
    ) -> Result<(), AdminError> {
        let change = |present: Option<PeerRecord>| match present {
            Some(record) => {
                check_peer(&record, expected)?;
                rules::edited(record, edit).map(Some)
            }
            None => Err(no_such_peer(name)),
        };
        self.update_peer(name, &change).await
    }

    async fn remove_peer(
        &self,
        name: &str,
        force: bool,
        expected: &Expectation,
    ) -> Result<(), AdminError> {
        self.existing_peer(name).await?;
        let mirrors = self.mirrors_naming(name).await?;
        if !mirrors.is_empty() && !force {
            let text = format!(
                "peer {name} has mirrors ({}): delete them first, or cut the peer off (CLI: \
                 --force) (REST: ?force=true)",
                mirrors.join(", ")
            );
            return Err(AdminError::Refused(RefusalKind::IN_USE, text));
        }
        let remove = |present: Option<PeerRecord>| {
            present.iter().try_for_each(|it| check_peer(it, expected))?;
            match present {
                // The identity stays, so that the same cluster can resume the mirrors.
                Some(record) if !mirrors.is_empty() => Ok(Some(PeerRecord {
                    link: None,
                    invitation: None,
                    ..record
                })),
                _ => Ok(None),
            }
        };
        self.update_peer(name, &remove).await
    }
}
