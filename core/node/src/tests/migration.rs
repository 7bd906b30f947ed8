//! Clusters that were formed below feature level 24, and nodes that meet a preview.

use bytes::Bytes;
use hedgerow_admin::{AlertKind, ErrorCode};
use hedgerow_env::{GroupId, StreamKind};
use hedgerow_net::frame::{Decoded, Decoder, Header, Kind, RequestId, body_checksum, parts};
use hedgerow_net::hello::{Hello, HelloReply, Introduction};
use hedgerow_net::{Identity, Message, PREVIEW_ADVICE, VersionRange};
use hedgerow_protocol::{Principal, Role, RootCommand, RootOutcome};

use super::cluster::{A_WHILE, Cluster, Machine};

/// Three nodes that have formed a cluster at `level`. Nodes that start from now on are this build.
pub(super) async fn formed_at(level: u16) -> (Cluster, [Machine; 3]) {
    let mut cluster = Cluster::empty();
    (cluster.feature_level, cluster.has_portals) = (Some(level), true);
    let machines = [
        cluster.add(1).await,
        cluster.add(2).await,
        cluster.add(3).await,
    ];
    cluster.feature_level = None;
    (cluster, machines)
}

pub(super) async fn level_at(machine: &Machine) -> u16 {
    let levels = machine.admin().feature_levels().await.unwrap();
    levels.feature_level
}

/// The node serves nothing, and its `status` fails with a text that has `reason`.
async fn check_gated(machine: &Machine, reason: &str) {
    let (node, admin) = (&machine.node, machine.admin());
    assert!(!node.is_serving() && node.proxy().is_none());
    assert!(node.endpoints().is_empty() && node.promises().is_empty());
    let errors = [
        admin.status().await.unwrap_err(),
        admin.list_disks().await.unwrap_err(),
    ];
    for error in errors {
        assert_eq!(error.code, ErrorCode::Unavailable, "{error}");
        assert!(error.to_string().contains(reason), "{error}");
    }
}

/// Calls `n1` as the node of `identity` would if it ran preview 4, and returns the refusal.
async fn greet_as_preview(cluster: &Cluster, identity: Identity) -> String {
    let from = Introduction {
        versions: VersionRange {
            oldest: 1,
            newest: 26,
        },
        identity,
        nonce: 5,
        maximum_message_bytes: 1 << 20,
        served_requests: 1,
    };
    let hello = Hello {
        from,
        expected: None,
    };
    let message = Message::new(hello.encode(), Bytes::new());
    let header = Header::bare(Kind::Hello, 5, RequestId(0));
    let header = header.with_body(&message, body_checksum(&message));
    let connecting = cluster.env.network().connect("n1:1", StreamKind::Rpc);
    let mut stream = connecting.await.unwrap();
    stream.writer.write(parts(&header, message)).await.unwrap();
    let mut decoder = Decoder::new(1 << 20);
    loop {
        if let Some(Decoded::Frame(_, reply)) = decoder.next_frame().unwrap() {
            return HelloReply::decode(&reply.head).unwrap().judgement.text;
        }
        let bytes = stream.reader.read(1 << 20).await.unwrap();
        assert!(!bytes.is_empty(), "the connection ended without a reply");
        decoder.push(bytes);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_migrates_to_level_24_by_itself_once_every_node_knows_it() {
    for level in [1, 10, 23] {
        let (cluster, [n1, n2, n3]) = formed_at(level).await;
        let (n1, n2) = (cluster.restart(1, n1).await, cluster.restart(2, n2).await);
        check_gated(&n1, "the new build must be started on n3").await;
        assert_eq!(level_at(&n1).await, level);

        let n3 = cluster.restart(3, n3).await;
        assert!([&n1, &n2, &n3].iter().all(|it| it.node.is_serving()));
        assert_eq!(n2.admin().status().await.unwrap().feature_level, 24);
        let n1 = cluster.restart(1, n1).await;
        assert_eq!(level_at(&n1).await, 24, "only an operator goes further");
        n1.admin().finalise(25, false).await.unwrap();
        assert_eq!(level_at(&n3).await, 25);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_cluster_at_level_24_or_above_is_rolled() {
    let (_cluster, machines) = formed_at(23).await;
    let levels = machines[0].admin().feature_levels().await.unwrap();
    let refusal = levels.check_rolling().unwrap_err();
    assert_eq!(refusal.code, ErrorCode::NeedsUpgrade);
    let advice = "first run `hedgerow cluster upgrade` with the command line of 1.0.0";
    assert!(refusal.message.contains(advice), "{refusal}");

    let (_cluster, machines) = formed_at(24).await;
    let levels = machines[0].admin().feature_levels().await.unwrap();
    levels.check_rolling().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_migration_waits_for_a_silent_node_and_names_it() {
    let (cluster, [n1, n2, n3]) = formed_at(16).await;
    let disk = cluster.kill(3, n3);
    let (n1, n2) = (cluster.restart(1, n1).await, cluster.restart(2, n2).await);
    for machine in [&n1, &n2] {
        check_gated(machine, "from feature level 16 to 24: waiting for n3").await;
        check_gated(machine, "cluster upgrade --ignore-down").await;
    }
    let n3 = cluster.start(3, disk).await;
    assert!([&n1, &n2, &n3].iter().all(|it| it.node.is_serving()));
}

#[tokio::test(start_paused = true)]
async fn an_admin_migrates_without_a_lost_node_and_no_further_than_level_24() {
    let (cluster, [n1, n2, n3]) = formed_at(1).await;
    let disk = cluster.kill(3, n3);
    let (n1, n2) = (cluster.restart(1, n1).await, cluster.restart(2, n2).await);
    let levels = n1.admin().check_upgrade().await.unwrap();
    assert_eq!(levels.newest_level, 24);
    assert_eq!(levels.waiting_for, ["n3"]);
    levels.check_ready(true).unwrap();

    let viewer = n1.client(Principal {
        role: Role::Viewer,
        ..Principal::local()
    });
    let refused = viewer.finalise(24, true).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::Forbidden);
    let refused = n1.admin().finalise(24, false).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::Unavailable);
    assert_eq!(
        n1.admin().finalise(25, true).await.unwrap().feature_level,
        24
    );
    cluster.env.sleep(A_WHILE).await;
    assert!(n1.node.is_serving() && n2.node.is_serving());

    let n3 = cluster.start(3, disk).await;
    assert!(n3.node.is_serving());
    assert_eq!(level_at(&n3).await, 24);
}

#[tokio::test(start_paused = true)]
async fn a_split_ends_below_the_gate() {
    for level in [10, 16] {
        let (cluster, machines) = formed_at(level).await;
        let groups = machines[0].node.groups();
        let (group, epoch) = (GroupId(1), groups.directory().epoch());
        let begun = groups.root_command(RootCommand::SplitShard { group, epoch }, A_WHILE);
        assert!(!matches!(begun.await.unwrap(), RootOutcome::Refused(_)));
        let disks = Vec::from_iter((1..).zip(machines).map(|(n, it)| (n, cluster.kill(n, it))));
        let mut machines = Vec::new();
        for (number, disk) in disks {
            machines.push(cluster.try_start(number, disk).await.unwrap());
        }
        cluster.env.sleep(2 * A_WHILE).await;
        let status = machines[0].admin().status().await.unwrap();
        assert_eq!((status.feature_level, status.shards.len()), (24, 2));
        assert!(status.split.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_meets_a_preview_says_how_to_upgrade_and_advises_no_recovery() {
    let (cluster, [n1, n2, n3]) = formed_at(23).await;
    let identity = Identity::clone(&n2.node.rpc().identity());
    drop((cluster.kill(2, n2), cluster.kill(3, n3)));
    let n1 = cluster.restart(1, n1).await;
    let refusal = greet_as_preview(&cluster, identity).await;
    assert!(refusal.contains(PREVIEW_ADVICE), "{refusal}");
    check_gated(&n1, PREVIEW_ADVICE).await;
    let error = n1.admin().status().await.unwrap_err();
    assert!(!error.to_string().contains("recover"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn the_status_of_a_migrated_cluster_names_a_node_that_runs_a_preview() {
    let (cluster, [n1, _n2, n3]) = Cluster::of_three().await;
    let identity = Identity::clone(&n3.node.rpc().identity());
    drop(cluster.kill(3, n3));
    cluster.env.sleep(A_WHILE).await;
    greet_as_preview(&cluster, identity).await;
    let alerts = n1.admin().status().await.unwrap().alerts;
    let found = alerts
        .iter()
        .find(|it| it.kind == AlertKind::UpgradeUnfinished);
    let message = &found.unwrap().message;
    assert!(
        message.contains("runs a preview release, on node n3"),
        "{message}"
    );
}
