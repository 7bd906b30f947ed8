//! Nodes of several releases: each is asked in the way that it knows, whatever it ran as before.

use hedgerow_env::{MapEpoch, VirtualDiskId};
use hedgerow_protocol::{
    GroupBody, GroupMember, GroupRecord, GroupReply, GroupRequest, MemberId, NodeReply,
    NodeRequest, ROOT_GROUP, RootAnswer, RootCommand, RootOutcome, RootQuery, RootRefusal,
    RootReply, RootRequest, SERVICE_GROUP, SERVICE_NODE, ShardTable, Topology, decode, encode,
};

use super::*;
use crate::{CallOptions, Directory, GroupClient, VersionRange};

const EARLIER: VersionRange = VersionRange {
    oldest: 1,
    newest: 1,
};

/// Has a table and a topology, and notes how it is asked for them.
#[derive(Default)]
struct Informed {
    asked: Mutex<Vec<(u16, &'static str)>>,
}

impl Informed {
    fn take(&self) -> Vec<(u16, &'static str)> {
        std::mem::take(&mut *self.asked.lock().unwrap())
    }
}

impl Service for Informed {
    fn call(
        &self,
        caller: Caller,
        request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let table = Some(ShardTable {
            epoch: MapEpoch(5),
            ..ShardTable::default()
        });
        let topology = Some(Topology {
            index: 9,
            nodes: Vec::new(),
        });
        let (word, reply) = match decode::<NodeRequest>(&request.head).unwrap() {
            NodeRequest::Table { .. } => ("table", NodeReply::Table(table)),
            NodeRequest::Topology { .. } => ("topology", NodeReply::Topology(topology)),
            NodeRequest::News { .. } => ("news", NodeReply::News { table, topology }),
            NodeRequest::Updates { .. } => {
                let state = None;
                (
                    "updates",
                    NodeReply::Updates {
                        table,
                        topology,
                        state,
                    },
                )
            }
            other => panic!("{other:?}"),
        };
        self.asked.lock().unwrap().push((caller.version, word));
        Box::pin(async move { Ok(Message::new(encode(&reply), Bytes::new())) })
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_is_asked_in_the_way_of_the_release_that_it_runs_now() {
    let mut cluster = Cluster::new();
    let client = cluster.node(1).await;
    let informed = Arc::new(Informed::default());
    let in_two = vec![(1, "topology"), (1, "table")];
    let in_one = vec![(VersionRange::SPOKEN.newest, "updates")];
    let without_state = vec![(4, "news")];
    for (versions, expected) in [
        (EARLIER, &in_two),
        (
            VersionRange {
                newest: 4,
                ..EARLIER
            },
            &without_state,
        ),
        (VersionRange::SPOKEN, &in_one),
        (EARLIER, &in_two),
    ] {
        cluster.config.versions = versions;
        let peer_node = cluster.node(2).await;
        let service = Arc::clone(&informed) as Arc<dyn Service>;
        peer_node.serve(ServiceId(SERVICE_NODE), service);
        let directory = Arc::new(Directory::new(Vec::new()));
        let groups = GroupClient::new(cluster.env.clone(), client.clone(), Arc::clone(&directory));
        assert!(groups.refresh_from(&peer(2), SECOND).await);
        assert_eq!(
            (directory.epoch(), directory.topology().index),
            (MapEpoch(5), 9)
        );
        assert_eq!(&informed.take(), expected);
        peer_node.shutdown().await;
        cluster.network.unlisten("node2:1");
        cluster.sleep(5 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_of_a_newer_version_is_not_sent_to_an_earlier_release() {
    let mut cluster = Cluster::new();
    let newest = cluster.node(1).await;
    cluster.config.versions = EARLIER;
    let echo = Arc::new(Echo::default());
    let (earlier, to) = cluster
        .serving(2, Arc::clone(&echo) as Arc<dyn Service>)
        .await;
    let options = CallOptions {
        least_version: 2,
        ..CallOptions::within(SECOND)
    };
    // From both sides, and by the earlier one to itself.
    for rpc in [&newest, &earlier] {
        let outcome = rpc.call_with(&to, ECHO, message("x"), options).await;
        let older = matches!(outcome, Err(CallError::Older { version: 1, .. }));
        assert!(older, "{outcome:?}");
    }
    newest.serve(ECHO, Arc::clone(&echo) as Arc<dyn Service>);
    let outcome = earlier
        .call_with(&peer(1), ECHO, message("x"), options)
        .await;
    assert!(
        matches!(outcome, Err(CallError::Older { .. })),
        "{outcome:?}"
    );
    assert_eq!(echo.begun(), 0);
}

/// The root's leader of an earlier release: it cannot decode the requests of later ones.
struct EarlierRoot;

impl Service for EarlierRoot {
    fn call(
        &self,
        _caller: Caller,
        request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let answer = match decode::<GroupRequest>(&request.head).unwrap().body {
            GroupBody::Root(RootRequest::Query(RootQuery::Cluster)) => RootAnswer::Cluster(None),
            GroupBody::Root(RootRequest::Query(RootQuery::Disks)) => RootAnswer::Disks(Vec::new()),
            other => panic!("sent to an earlier release: {other:?}"),
        };
        let reply = GroupReply::Root(RootReply::Answer(answer));
        Box::pin(async move { Ok(Message::new(encode(&reply), Bytes::new())) })
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_of_an_earlier_release_stands_for_feature_level_1() {
    let mut cluster = Cluster::new();
    let client = cluster.node(1).await;
    cluster.config.versions = EARLIER;
    let leader = cluster.node(2).await;
    leader.serve(ServiceId(SERVICE_GROUP), Arc::new(EarlierRoot));
    let directory = Arc::new(Directory::new(Vec::new()));
    directory.bootstrap_root(GroupRecord {
        group: ROOT_GROUP,
        members: vec![GroupMember {
            member: MemberId::default(),
            node: NodeId(2),
            address: peer(2).address,
        }],
    });
    let groups = GroupClient::new(cluster.env.clone(), client, directory);

    assert_eq!(groups.node_level(&peer(2), SECOND).await, Some(1));
    assert_eq!(groups.feature_level(SECOND).await, Ok(1));
    assert_eq!(
        groups
            .disk_entries(None, SECOND)
            .await
            .unwrap()
            .feature_level,
        1
    );
    let command = RootCommand::AdmitClients {
        disk: VirtualDiskId(1),
        clients: None,
    };
    let refusal = RootRefusal::FeatureLevel {
        needed: 2,
        committed: 1,
    };
    assert_eq!(
        groups.root_command(command, SECOND).await,
        Ok(RootOutcome::Refused(refusal))
    );
}
