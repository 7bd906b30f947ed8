//! Who is let in, and what is believed of them.

use super::*;
use crate::tls::DenyList;

/// Lists everything that handshakes tell a node.
#[derive(Default)]
struct Told(Mutex<Vec<String>>);

impl Told {
    fn of(rpc: &Rpc) -> Arc<Self> {
        let told = Arc::new(Self::default());
        rpc.on_peer(told.clone());
        told
    }

    fn note(&self, what: &str, node: NodeId) {
        self.0.lock().unwrap().push(format!("{what} {}", node.0));
    }

    fn all(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

impl PeerObserver for Told {
    fn met(&self, node: NodeId, _: &str) {
        self.note("met", node);
    }

    /// Claims that store 99 has come further than it shows.
    fn knowledge(&self, store: StoreId) -> Option<StoreStamp> {
        (store == StoreId(99)).then(|| stamp(99, 9))
    }

    fn learned(&self, node: NodeId, _: &[StoreStamp]) {
        self.note("learned", node);
    }

    fn judged(&self, by: NodeId, _: &[StoreStamp]) {
        self.note("judged", by);
    }

    fn removed(&self, by: NodeId) {
        self.note("removed", by);
    }
}

fn stamp(store: u64, start_count: u64) -> StoreStamp {
    StoreStamp {
        store: StoreId(store),
        start_count,
        start_nonce: 1,
        reported_durable: 1,
    }
}

fn with_store(number: u64, store: u64) -> Identity {
    let stores = vec![stamp(store, 1)];
    Identity {
        stores,
        ..member(number)
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_with_certificates_are_believed() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    let one = cluster
        .secured_as(&authority.node(1), with_store(1, 10))
        .await;
    let two = cluster
        .secured_as(&authority.node(2), with_store(2, 20))
        .await;
    let told = Told::of(&one);
    assert_eq!(ask(&two, 1, DOOR).await.unwrap(), "serial 2");
    assert_eq!(told.all(), ["met 2", "learned 2", "judged 2"]);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_believed_of_a_caller_without_the_certificate_of_the_node_it_claims() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    let one = cluster
        .secured_as(&authority.node(1), with_store(1, 10))
        .await;
    let told = Told::of(&one);
    for (env, reason) in [
        (cluster.env.clone(), "requires TLS"),
        (authority.pinned().secure(&cluster.env), "no certificate of"),
        (
            authority.client(2).secure(&cluster.env),
            "no certificate of",
        ),
        (authority.node(3).secure(&cluster.env), "no certificate of"),
    ] {
        let two = Rpc::start_client(env, with_store(2, 20), RpcConfig::default()).unwrap();
        assert_refused(ask(&two, 1, ECHO).await, reason);
    }
    cluster.sleep(SECOND).await;
    assert_eq!(told.all(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_client_cannot_have_a_store_judged() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    let one = cluster
        .secured_as(&authority.node(1), with_store(1, 99))
        .await;
    let told = Told::of(&one);
    let tool = cluster.tool(&authority.client(5));
    Told::of(&tool);
    assert_refused(ask(&tool, 1, DOOR).await, "rolled back");
    cluster.sleep(SECOND).await;
    assert_eq!(told.all(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_believed_of_a_server_without_the_certificate_of_the_node_it_claims() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    let one = cluster
        .secured_as(&authority.node(1), with_store(1, 10))
        .await;
    let told = Told::of(&one);
    cluster.node(2).await;
    assert_refused(ask(&one, 2, ECHO).await, "does not use TLS");
    cluster.secured(&authority.client(3), 3).await;
    assert_refused(ask(&one, 3, ECHO).await, "is not a node's");
    cluster.secured(&authority.node(9), 4).await;
    assert_refused(ask(&one, 4, ECHO).await, "no certificate of");
    cluster.secured(&Authority::new().node(5), 5).await;
    assert_refused(ask(&one, 5, ECHO).await, "signed by another authority");
    assert_eq!(told.all(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_certificate_of_another_authority_is_refused_by_the_server() {
    let (cluster, authority, other) = (Cluster::new(), Authority::new(), Authority::new());
    cluster.secured(&authority.node(1), 1).await;
    let trusts_both = other.pem('C', 5, 4000) + &authority.0.pem();
    let credential = Credential::from_pem(trusts_both.as_bytes()).unwrap();
    let tool = cluster.tool(&Tls::new(&credential, identify, Plaintext::Allowed).unwrap());
    assert_refused(ask(&tool, 1, DOOR).await, "does not trust the authority");
}

#[tokio::test(start_paused = true)]
async fn clients_reach_only_the_services_that_are_open_to_them() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    cluster.secured(&authority.node(1), 1).await;
    for (tls, known_as) in [
        (authority.client(5), "serial 5"),
        (authority.node(2), "serial 2"),
        (authority.pinned(), "Anonymous"),
    ] {
        let tool = cluster.tool(&tls);
        assert_eq!(ask(&tool, 1, DOOR).await.unwrap(), known_as);
        assert_refused(ask(&tool, 1, WHO).await, "for nodes only");
    }
    let stranger = cluster.tool(&Authority::new().pinned());
    assert_refused(ask(&stranger, 1, DOOR).await, "another authority");
}

#[tokio::test(start_paused = true)]
async fn connections_without_a_certificate_are_limited_and_leave_room_for_nodes() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    let one = cluster.secured(&authority.node(1), 1).await;
    let (tool, to) = (cluster.tool(&authority.pinned()), peer(1));
    let large = tool.call(&to, DOOR, Message::new(vec![0; 100_000], ""), SECOND);
    assert_eq!(large.await, Err(CallError::TooLarge { limit: 64 << 10 }));
    for _ in 1..32 {
        ask(&cluster.tool(&authority.pinned()), 1, DOOR)
            .await
            .unwrap();
    }
    // An idle one gives way.
    let late = cluster.tool(&authority.pinned());
    assert_eq!(ask(&late, 1, DOOR).await.unwrap(), "Anonymous");
    let guarded = ServiceId(77);
    one.serve(guarded, Arc::new(Guarded(cluster.env.clone())));
    let tools = Vec::from_iter((0..33).map(|_| cluster.tool(&authority.pinned())));
    let answers =
        futures_util::future::join_all(tools.iter().zip(0..).map(async |(tool, turn)| {
            cluster.env.sleep(SECOND / 100 * turn).await;
            let call = tool.call(&to, guarded, Message::new("y", ""), 2 * SECOND);
            call.await.unwrap_err().to_string()
        }))
        .await;
    assert!(
        answers[..32].iter().all(|it| it.contains("wrong secret")),
        "{answers:?}"
    );
    assert!(
        answers[32].contains("too many connections"),
        "{}",
        answers[32]
    );
    let two = cluster.secured(&authority.node(2), 2).await;
    assert_eq!(ask(&two, 1, DOOR).await.unwrap(), "serial 2");
}

/// Takes the head `x` for the secret, and answers after a second.
struct Guarded(Env);

impl Service for Guarded {
    fn call(
        &self,
        _: Caller,
        request: Message,
        _: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let env = self.0.clone();
        Box::pin(async move {
            env.sleep(SECOND).await;
            match request.head == "x" {
                true => Ok(request),
                false => Err(Refusal::new(RefusalCode::NotMember, "wrong secret")),
            }
        })
    }

    fn open_to_clients(&self) -> bool {
        true
    }

    fn open_to_blank(&self) -> bool {
        true
    }

    fn authenticates_callers(&self) -> bool {
        true
    }
}

#[tokio::test(start_paused = true)]
async fn a_secret_lifts_the_limits_of_a_connection_but_opens_no_other_service() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    let node = cluster.secured(&authority.node(1), 1).await;
    node.serve(DOOR, Arc::new(Guarded(cluster.env.clone())));
    let (tool, to) = (cluster.tool(&authority.pinned()), peer(1));
    // Four at once: in turn without the secret, and side by side after its first use.
    for (secret, seconds) in [("y", 4), ("x", 2), ("x", 1)] {
        let began = cluster.env.now();
        let calls = (0..4).map(|_| tool.call(&to, DOOR, message(secret), 9 * SECOND));
        let results = futures_util::future::join_all(calls).await;
        assert!(results.iter().all(|it| it.is_ok() == (secret == "x")));
        assert_eq!(cluster.env.now().since(began).as_secs(), seconds);
    }
    for _ in 0..70 {
        ask(&tool, 1, DOOR).await.unwrap();
    }
    assert_refused(ask(&tool, 1, WHO).await, "for nodes only");
}

#[tokio::test(start_paused = true)]
async fn a_plaintext_client_is_told_to_use_a_credential() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    cluster.secured(&authority.node(1), 1).await;
    let tool = crate::admin::client(cluster.env.clone()).unwrap();
    assert_refused(ask(&tool, 1, DOOR).await, "(Unauthenticated)");
    assert_refused(ask(&tool, 1, DOOR).await, "--credential");
}

#[tokio::test(start_paused = true)]
async fn a_permissive_node_talks_to_both_kinds_and_prefers_tls() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    let off = cluster.node(1).await;
    off.serve(DOOR, Arc::new(Door));
    let permissive = cluster.secured(&authority.permissive_node(2), 2).await;
    cluster.secured(&authority.permissive_node(3), 3).await;
    let required = cluster.secured(&authority.node(4), 4).await;
    for (from, to, known_as) in [
        (&off, 2, "Plaintext"),
        (&permissive, 1, "Plaintext"),
        (&permissive, 3, "serial 2"),
        (&permissive, 4, "serial 2"),
        (&required, 2, "serial 4"),
    ] {
        assert_eq!(ask(from, to, DOOR).await.unwrap(), known_as);
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_is_refused_in_both_directions_and_is_told() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    let tls = authority.node(1);
    let one = cluster.secured(&tls, 1).await;
    let two = cluster.secured(&authority.node(2), 2).await;
    ask(&two, 1, ECHO).await.unwrap();
    ask(&one, 2, ECHO).await.unwrap();
    let told = Told::of(&two);
    tls.set_deny_list(DenyList {
        removed: [NodeId(2)].into(),
        ..DenyList::default()
    });
    assert_refused(ask(&two, 1, ECHO).await, "was removed");
    cluster.sleep(5 * SECOND).await;
    assert_refused(ask(&one, 2, ECHO).await, "refusing the peer");
    assert_refused(ask(&two, 1, ECHO).await, "was removed");
    assert_eq!(told.all(), ["removed 1"], "on a new connection");
}

#[tokio::test(start_paused = true)]
async fn a_suspension_refuses_older_credentials_unless_confirmed_and_no_node() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    let server = authority.node(1);
    cluster.secured(&server, 1).await;
    // These certificates are issued at the time of their serial numbers.
    let (before, confirmed) = (WallTime(7), [6].into());
    server.set_deny_list(DenyList {
        suspended: hedgerow_env::SuspendedCertificates { before, confirmed },
        ..DenyList::default()
    });
    let suspended = cluster.tool(&authority.client(5));
    assert_refused(ask(&suspended, 1, DOOR).await, "hedgerow recover confirm");
    for working in [authority.client(6), authority.client(7), authority.node(2)] {
        ask(&cluster.tool(&working), 1, DOOR).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_revoked_credential_is_refused_at_once_and_a_replaced_one_works() {
    let (cluster, authority) = (Cluster::new(), Authority::new());
    let (server, client) = (authority.node(1), authority.client(5));
    cluster.secured(&server, 1).await;
    let tool = cluster.tool(&client);
    ask(&tool, 1, DOOR).await.unwrap();
    server.set_deny_list(DenyList {
        revoked: [5].into(),
        ..DenyList::default()
    });
    assert_refused(ask(&tool, 1, DOOR).await, "was revoked");
    assert_refused(ask(&cluster.tool(&client), 1, DOOR).await, "was revoked");
    client.replace(&authority.credential('C', 6)).unwrap();
    cluster.sleep(5 * SECOND).await;
    assert_eq!(ask(&tool, 1, DOOR).await.unwrap(), "serial 6");
}

#[test]
fn a_credential_that_peers_would_refuse_is_refused_with_its_cause() {
    let authority = Authority::new();
    let check = |pem: &str| {
        let credential = Credential::from_pem(pem.as_bytes());
        let tls = credential.and_then(|own| Tls::new(&own, identify, Plaintext::Refused));
        tls.map(|_| String::new())
            .map_err(|error| error.to_string())
    };
    let sound = authority.pem('N', 1, 4000);
    let (key, certificates) = sound.split_at(sound.find("-----BEGIN CERT").unwrap());
    let other_key = KeyPair::generate().unwrap().serialize_pem();
    let foreign = sound.replace(&authority.0.pem(), &Authority::new().0.pem());
    assert_refused(check(&authority.pem('N', 1, 2001)), "has expired");
    assert_refused(check(&foreign), "another authority");
    assert_refused(check(&(other_key + certificates)), "does not match");
    assert_refused(check(certificates), "no private key");
    assert_refused(check(key), "no certificate");
    assert_refused(check(&sound[..100]), "damaged");
}
