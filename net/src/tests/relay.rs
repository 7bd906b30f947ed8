//! A group's leader out of reach: asked through another member, which reaches him.

use hedgerow_env::{GroupId, ReplicaNumber};
use hedgerow_protocol::{
    GroupMember, GroupRecord, GroupReply, MemberId, NodeReply, NodeRequest, SERVICE_GROUP,
    SERVICE_NODE, decode, encode,
};

use super::*;
use crate::{Directory, GroupClient};

const GROUP: GroupId = GroupId(5);
const LEADER: u64 = 2;
const FOLLOWER: u64 = 3;

/// Gives one answer to whatever a group is asked.
struct Member {
    reply: GroupReply,
    asked: AtomicU64,
}

impl Service for Member {
    fn call(
        &self,
        _caller: Caller,
        _request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        let reply = Message::new(encode(&self.reply), Bytes::new());
        Box::pin(async move { Ok(reply) })
    }
}

/// Passes requests on, as a node does.
struct Relaying(GroupClient);

impl Service for Relaying {
    fn call(
        &self,
        _caller: Caller,
        request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let groups = self.0.clone();
        Box::pin(async move {
            let reply = match decode::<NodeRequest>(&request.head).unwrap() {
                NodeRequest::Relay { to, request } => groups.pass_on(&to, request).await,
                _ => NodeReply::Refused("not asked here".into()),
            };
            Ok(Message::new(encode(&reply), Bytes::new()))
        })
    }
}

fn group_member(number: u64) -> GroupMember {
    GroupMember {
        member: MemberId {
            store: StoreId(number),
            replica: ReplicaNumber(1),
        },
        node: NodeId(number),
        address: format!("node{number}:1"),
    }
}

/// Three nodes: a client that knows the group, and its two members. Whom the follower reaches, he goes on to reach.
struct Scene {
    _cluster: Cluster,
    client: GroupClient,
    leader: Arc<Member>,
    _members: [Rpc; 2],
}

async fn scene() -> Scene {
    let cluster = Cluster::new();
    let client = cluster.node(1).await;
    let led = cluster.node(LEADER).await;
    let following = cluster.node(FOLLOWER).await;
    let leader = Arc::new(Member {
        reply: GroupReply::Retired { is_gone: true },
        asked: AtomicU64::new(0),
    });
    led.serve(
        ServiceId(SERVICE_GROUP),
        Arc::clone(&leader) as Arc<dyn Service>,
    );
    let follower = Member {
        reply: GroupReply::NotLeader {
            leader: Some(group_member(LEADER)),
        },
        asked: AtomicU64::new(0),
    };
    following.serve(ServiceId(SERVICE_GROUP), Arc::new(follower));
    let own = Arc::new(Directory::new(Vec::new()));
    let relaying = Relaying(GroupClient::new(
        cluster.env.clone(),
        following.clone(),
        own,
    ));
    following.serve(ServiceId(SERVICE_NODE), Arc::new(relaying));
    let directory = Arc::new(Directory::new(Vec::new()));
    directory.expect_shard(GroupRecord {
        group: GROUP,
        members: vec![group_member(LEADER), group_member(FOLLOWER)],
    });
    // The follower is connected to the leader while anybody can be.
    let to = (peer(LEADER), message("hello"));
    let hello = following.call(&to.0, ServiceId(SERVICE_GROUP), to.1, SECOND);
    assert!(hello.await.is_ok());
    cluster.network.unlisten("node2:1");
    Scene {
        client: GroupClient::new(cluster.env.clone(), client, directory),
        _cluster: cluster,
        leader,
        _members: [led, following],
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_out_of_reach_is_asked_through_another_member() {
    let scene = scene().await;
    let member = group_member(FOLLOWER).member;
    for _ in 0..3 {
        let asked = scene.client.retired(GROUP, member, 5 * SECOND).await;
        assert!(matches!(asked, Ok(true)), "{asked:?}");
    }
    // Once by the follower's greeting.
    assert_eq!(scene.leader.asked.load(Ordering::Relaxed), 4);
}
