//! A node of 1.0.0 is never sent a request that it cannot decode.

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    GroupBody, GroupMember, GroupRecord, GroupReply, GroupRequest, MemberId, ROOT_GROUP,
    RootAnswer, RootCommand, RootOutcome, RootQuery, RootRefusal, RootReply, RootRequest,
    SERVICE_GROUP, TrashCommand, decode, encode,
};

use super::*;
use crate::{CallOptions, Directory, GroupClient, VersionRange};

const EARLIER: VersionRange = VersionRange {
    oldest: 27,
    newest: 27,
};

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
        least_version: 28,
        ..CallOptions::within(SECOND)
    };
    // From both sides, and by the earlier one to itself.
    for rpc in [&newest, &earlier] {
        let outcome = rpc.call_with(&to, ECHO, message("x"), options).await;
        let older = matches!(outcome, Err(CallError::Older { version: 27, .. }));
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
            other => panic!("sent to an earlier release: {other:?}"),
        };
        let reply = GroupReply::Root(RootReply::Answer(answer));
        Box::pin(async move { Ok(Message::new(encode(&reply), Bytes::new())) })
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_of_1_0_0_stands_for_feature_level_24() {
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

    let command = RootCommand::Trash(TrashCommand::Stamp(Vec::new(), WallTime(0)));
    let refusal = RootRefusal::FeatureLevel {
        needed: 25,
        committed: 24,
    };
    assert_eq!(
        groups.root_command(command, SECOND).await,
        Ok(RootOutcome::Refused(refusal))
    );
}
