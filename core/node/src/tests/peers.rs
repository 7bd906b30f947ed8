//! Pairing through whole nodes. Each cluster begins as one node, on a shared network.

use std::sync::Arc;

use hedgerow_admin::{AdminError, AuditFilter, ErrorCode, Peer, PeerState};
use hedgerow_env::Env;
use hedgerow_protocol::{AdminReply, AdminRequest, MirrorId, MirrorRequest};
use serde_json::{from_value, json};

use super::cluster::{A_WHILE, Cluster, Machine};
use crate::PeerDialer;

struct Plaintext(Env, u8);

impl PeerDialer for Plaintext {
    fn authority(&self) -> [u8; 32] {
        [self.1; 32]
    }

    fn env(&self, _: [u8; 32]) -> Env {
        self.0.clone()
    }
}

/// Lets `machine` call and answer peers, for the cluster that node `founder` has founded.
pub(super) fn set_dialer(machine: &Machine, founder: u8) {
    let dialer = Plaintext(machine.node.env().clone(), founder);
    machine.node.set_peer_dialer(Arc::new(dialer));
}

/// Starts node `number` in the cluster that node `founder` founds.
pub(super) async fn start(world: &mut Cluster, founder: u8, number: u64) -> Machine {
    world.seed_nodes = u64::from(founder)..=u64::from(founder);
    let machine = world.add(number).await;
    set_dialer(&machine, founder);
    machine
}

/// Restarts node `founder`, which is alone in its cluster.
pub(super) async fn restart(world: &mut Cluster, founder: u8, machine: Machine) -> Machine {
    world.seed_nodes = u64::from(founder)..=u64::from(founder);
    let machine = world.restart(founder.into(), machine).await;
    set_dialer(&machine, founder);
    machine
}

pub(super) async fn two(mut world: Cluster) -> (Cluster, Machine, Machine) {
    let ams = start(&mut world, 1, 1).await;
    let fra = start(&mut world, 2, 2).await;
    (world, ams, fra)
}

/// A token that outlasts two of [`A_WHILE`], but not four.
pub(super) async fn invite(at: &Machine, name: &str, address: Option<&str>) -> String {
    let (admin, addresses) = (at.admin(), Vec::from_iter(address.map(str::to_owned)));
    let issued = admin.invite_peer(name, addresses, Some(3 * A_WHILE.as_secs()));
    issued.await.unwrap().token
}

/// Adds the issuer of `token` as `ams`.
pub(super) async fn add(
    at: &Machine,
    token: &str,
    address: Option<&str>,
) -> Result<Peer, AdminError> {
    let addresses = Vec::from_iter(address.map(str::to_owned));
    at.admin().add_peer("ams", token, addresses).await
}

pub(super) async fn only_peer(at: &Machine) -> Peer {
    let mut peers = at.admin().peers().await.unwrap();
    assert_eq!(peers.len(), 1, "{peers:?}");
    peers.remove(0)
}

#[track_caller]
fn assert_fails(result: Result<Peer, AdminError>, reason: &str) {
    let error = result.unwrap_err();
    assert!(error.message.contains(reason), "{reason:?} in {error:?}");
}

#[tokio::test(start_paused = true)]
async fn a_failed_pairing_names_its_direction_and_a_token_works_once() {
    let (world, ams, fra) = two(Cluster::empty()).await;
    let token = invite(&ams, "fra", None).await;
    assert_fails(add(&ams, &token, None).await, "with itself");
    assert_fails(add(&fra, &token[..40], None).await, "not a whole token");
    world.env.sleep(4 * A_WHILE).await;
    assert_fails(add(&fra, &token, None).await, "has expired");

    let token = invite(&ams, "fra", Some("n8:1")).await;
    assert_fails(add(&fra, &token, None).await, "cannot reach peer ams: n8:1");
    let token = invite(&ams, "fra", None).await;
    let one_way = add(&fra, &token, Some("n9:1")).await;
    assert_fails(one_way, "peer ams cannot reach this cluster: n9:1");
    assert!(fra.admin().peers().await.unwrap().is_empty());
    assert_eq!(only_peer(&ams).await.state, PeerState::Invited);

    add(&fra, &token, None).await.unwrap();
    assert_fails(add(&fra, &token, None).await, "was used");
    assert_eq!(only_peer(&ams).await.incoming, Some(true));
    let log = ams.admin().audit(&AuditFilter::default()).await.unwrap();
    assert!(log.entries.iter().any(|it| it.action == "peer.pair"));
    let twice = invite(&ams, "lon", None).await;
    assert_fails(add(&fra, &twice, None).await, "already known");
}

#[tokio::test(start_paused = true)]
async fn a_peer_learns_new_nodes_and_limits_but_keeps_fixed_addresses() {
    let (mut world, ams, fra) = two(Cluster::empty()).await;
    let token = invite(&ams, "fra", None).await;
    add(&fra, &token, None).await.unwrap();
    let _second = start(&mut world, 1, 3).await;
    let change = from_value(json!({"bandwidth": 1 << 20})).unwrap();
    ams.admin().change_peer("fra", change).await.unwrap();
    // A call that began before the change may still have stated the former limit.
    world.env.sleep(A_WHILE).await;
    let peer = only_peer(&fra).await;
    assert_eq!(peer.addresses, ["n1:1", "n3:1"]);
    assert_eq!(peer.effective_bandwidth, Some(1 << 20));

    let change = from_value(json!({"addresses": ["n9:1"]})).unwrap();
    fra.admin().change_peer("ams", change).await.unwrap();
    let peer = only_peer(&ams).await;
    assert_eq!((peer.outgoing, peer.incoming), (Some(true), Some(false)));
    assert_eq!(only_peer(&fra).await.addresses, ["n9:1"]);
}

#[tokio::test(start_paused = true)]
async fn a_removed_peer_is_cut_off_at_once_and_only_it_can_resume_its_mirrors() {
    let (mut world, ams, fra) = two(Cluster::empty()).await;
    let stranger = start(&mut world, 3, 3).await;
    let (admin, token) = (ams.admin(), invite(&ams, "fra", None).await);
    add(&fra, &token, None).await.unwrap();
    let spec = from_value(json!({"name": "db", "size_bytes": 1 << 20, "replication_factor": 1}));
    admin.provision_disk(spec.unwrap(), None).await.unwrap();
    let create = MirrorRequest::Create {
        id: MirrorId(1),
        name: "db".into(),
        disks: vec!["db".into()],
        peer: "fra".into(),
        every_ms: 60_000,
    };
    let reply = ams.node.admin(AdminRequest::Mirrors(create.into())).await;
    assert!(matches!(reply, AdminReply::Mirrors(_)), "{reply:?}");

    let refused = admin.remove_peer("fra", false).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::InUse);
    assert_eq!(only_peer(&fra).await.outgoing, Some(true));
    admin.remove_peer("fra", true).await.unwrap();
    assert!(only_peer(&fra).await.error.unwrap().contains("was removed"));
    assert_eq!(only_peer(&ams).await.state, PeerState::Removed);

    let token = invite(&ams, "fra", None).await;
    assert_fails(add(&stranger, &token, None).await, "mirrors still name it");
    add(&fra, &token, None).await.unwrap();
    assert_eq!(only_peer(&fra).await.incoming, Some(true));
    assert_eq!(ams.service().lookup().mirrors().await.unwrap().len(), 1);
}
