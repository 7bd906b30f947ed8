//! Tokens, roles, the audit log and idempotency keys, through whole nodes.

use std::time::Duration;

use futures_util::future::{join, join_all};
use hedgerow_admin::{
    AdminClient, AdminError, AuditFilter, AuditOutcome, Disk, ErrorCode, IdempotencyState, NewDisk,
    NewTenant, NewToken, RoleName, new_token_secret,
};
use hedgerow_protocol::{
    AccessRequest, AdminReply, AdminRequest, CreateToken, Extensions, Policy, Principal,
    Sha256Hash, TokenGrant,
};

use super::cluster::{A_WHILE, Cluster, Machine};

pub(super) fn new_disk(name: &str) -> NewDisk {
    NewDisk {
        name: name.into(),
        size_bytes: 16 << 20,
        policy: Policy::default(),
        description: String::new(),
        protected: false,
    }
}

pub(super) async fn create_disk(client: &AdminClient, new: NewDisk) -> Disk {
    let name = new.name.clone();
    client.create_disk(new).await.unwrap();
    client.find_disk(&name).await.unwrap()
}

fn new_token(name: &str, role: RoleName) -> NewToken {
    NewToken {
        name: name.into(),
        role,
        tenant: (role == RoleName::Tenant).then(|| name.into()),
        expires_in_seconds: Some(60),
    }
}

/// A client with a new token. A tenant's token gets a new tenant of its own name.
pub(super) async fn log_in(machine: &Machine, name: &str, role: RoleName) -> AdminClient {
    let admin = machine.admin();
    if role == RoleName::Tenant {
        admin.create_tenant(new_tenant(name), None).await.unwrap();
    }
    let created = admin.create_token(&new_token(name, role)).await.unwrap();
    let identity = admin.authenticate(&created.secret.unwrap()).await.unwrap();
    machine.client(identity.principal("192.0.2.1:4000".into()))
}

fn new_tenant(name: &str) -> NewTenant {
    NewTenant {
        name: name.into(),
        ..NewTenant::default()
    }
}

fn code<T: std::fmt::Debug>(result: Result<T, AdminError>) -> ErrorCode {
    result.unwrap_err().code
}

/// The audit log as `client` sees it, oldest first.
pub(super) async fn audited(client: &AdminClient) -> Vec<String> {
    let page = client.audit(&AuditFilter::default()).await.unwrap();
    let lines = page.entries.into_iter().rev().map(|entry| {
        let target = entry.target.unwrap_or("-".into());
        format!(
            "{} {} {target} {}",
            entry.actor, entry.action, entry.outcome
        )
    });
    lines.collect()
}

#[tokio::test(start_paused = true)]
async fn a_token_works_on_every_node_until_it_is_revoked_or_expires() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (here, there) = (n1.admin(), n2.admin());
    let new = new_token("ci", RoleName::Operator);
    let first = here.create_token(&new).await.unwrap().secret.unwrap();
    assert_eq!(
        there.authenticate(&first).await.unwrap().role,
        RoleName::Operator
    );
    assert_eq!(code(there.create_token(&new).await), ErrorCode::Exists);
    for wrong in [&new_token_secret(&cluster.env), "", &first[1..]] {
        assert_eq!(
            code(there.authenticate(wrong).await),
            ErrorCode::Unauthenticated
        );
    }

    let mistake = here.revoke_token(&first).await.unwrap_err();
    assert!(!mistake.message.contains(&first));
    here.revoke_token("ci").await.unwrap();
    assert_eq!(
        code(there.authenticate(&first).await),
        ErrorCode::Unauthenticated
    );
    assert_eq!(there.tokens().await.unwrap(), []);
    assert_eq!(code(here.revoke_token("ci").await), ErrorCode::NotFound);

    let second = here.create_token(&new).await.unwrap().secret.unwrap();
    let third = new_token_secret(&cluster.env);
    here.put_token(&new, &third).await.unwrap();
    assert_eq!(
        code(there.authenticate(&second).await),
        ErrorCode::Unauthenticated
    );
    there.authenticate(&third).await.unwrap();

    cluster.env.sleep(Duration::from_secs(61)).await;
    let error = there.authenticate(&third).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Unauthenticated);
    assert!(error.message.contains("expired at"), "{error}");
    assert!(there.tokens().await.unwrap()[0].expired);

    for seconds in [0, u64::MAX] {
        let mut new = new_token("other", RoleName::Viewer);
        new.expires_in_seconds = Some(seconds);
        assert_eq!(code(here.create_token(&new).await), ErrorCode::Invalid);
    }
}

#[tokio::test(start_paused = true)]
async fn a_delayed_creation_does_not_bring_a_revoked_token_back() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let secret = new_token_secret(&cluster.env);
    let creation = AdminRequest::Access(AccessRequest::CreateToken(CreateToken {
        name: "ci".into(),
        id: 1,
        hash: Sha256Hash::of(secret.as_bytes()),
        grant: TokenGrant::Admin,
        lifetime_seconds: None,
        replace: false,
        extensions: Extensions::default(),
    }));
    let first = n1.node.admin(creation.clone()).await;
    assert_eq!(n2.node.admin(creation.clone()).await, first);
    n1.admin().revoke_token("ci").await.unwrap();
    assert!(matches!(
        n2.node.admin(creation).await,
        AdminReply::Unknown(_)
    ));
    assert_eq!(
        code(n1.admin().authenticate(&secret).await),
        ErrorCode::Unauthenticated
    );
}

#[tokio::test(start_paused = true)]
async fn a_token_dies_with_its_tenant_and_a_namesake_does_not_revive_it() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (admin, new) = (n1.admin(), new_token("acme", RoleName::Tenant));
    assert_eq!(code(admin.create_token(&new).await), ErrorCode::NotFound);
    let tenant = admin.create_tenant(new_tenant("acme"), None).await.unwrap();
    let secret = admin.create_token(&new).await.unwrap().secret.unwrap();
    let identity = admin.authenticate(&secret).await.unwrap();
    assert_eq!(identity.tenant.as_deref(), Some("acme"));

    admin.delete_tenant(&tenant).await.unwrap();
    admin.create_tenant(new_tenant("acme"), None).await.unwrap();
    assert_eq!(
        code(admin.authenticate(&secret).await),
        ErrorCode::Unauthenticated
    );
    assert_eq!(admin.tokens().await.unwrap(), []);
    admin.create_token(&new).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn every_change_is_audited_with_its_outcome_and_no_read_is() {
    let (_cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let operator = log_in(&n1, "ops", RoleName::Operator).await;
    let viewer = log_in(&n2, "eve", RoleName::Viewer).await;
    let disk = create_disk(&operator, new_disk("a")).await;
    assert_eq!(
        code(operator.create_disk(new_disk("a")).await),
        ErrorCode::Exists
    );
    assert_eq!(code(viewer.delete_disk(&disk).await), ErrorCode::Forbidden);
    assert_eq!(
        code(viewer.set_draining(&n3.id(), true).await),
        ErrorCode::Forbidden
    );
    assert_eq!(code(viewer.tokens().await), ErrorCode::Forbidden);
    assert_eq!(
        code(operator.revoke_token("eve").await),
        ErrorCode::Forbidden
    );
    assert_eq!(viewer.list_disks().await.unwrap().len(), 1);
    operator.delete_disk(&disk).await.unwrap();

    let expected = [
        "local token.create ops done",
        "local token.create eve done",
        "token:ops disk.create a done",
        "token:ops disk.create a refused",
        "token:eve disk.delete a forbidden",
        "token:eve node.drain n3 forbidden",
        "token:ops token.revoke eve forbidden",
        "token:ops disk.delete a done",
    ];
    assert_eq!(audited(&n3.admin()).await, expected);

    let mut filter = AuditFilter {
        limit: Some(2),
        target: Some("a".into()),
        ..AuditFilter::default()
    };
    filter.before = viewer.audit(&filter).await.unwrap().next_before;
    let last = viewer.audit(&filter).await.unwrap();
    assert_eq!((last.entries.len(), last.next_before), (2, None));
    let refused = &last.entries[0];
    assert_eq!(refused.source.as_deref(), Some("192.0.2.1:4000"));
    assert!(refused.parameters.starts_with("size_bytes=16777216 "));
    assert!(refused.reason.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_tenant_reads_only_its_own_entries_and_they_name_no_foreign_disk() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let acme = log_in(&n1, "acme", RoleName::Tenant).await;
    let other = log_in(&n2, "other", RoleName::Tenant).await;
    create_disk(&acme, new_disk("own")).await;
    let foreign = create_disk(&other, new_disk("hidden")).await;
    acme.resize_disk(&foreign, 32 << 20).await.unwrap_err();

    let entries = audited(&acme).await;
    assert_eq!(entries.len(), 3, "{entries:?}");
    assert_eq!(entries[0], "local token.create acme done");
    assert_eq!(entries[1], "token:acme disk.create own done");
    assert!(!entries[2].contains("hidden"), "{entries:?}");
}

#[tokio::test(start_paused = true)]
async fn a_change_whose_node_dies_is_in_the_log() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (n4, observer) = (cluster.add(4).await, n1.admin());
    let disk = create_disk(&observer, new_disk("a")).await;
    let client = n4.admin();
    // The shrink is cleared after the root has the new size, which takes a second or two.
    let shrink = cluster
        .env
        .timeout(A_WHILE, client.resize_disk(&disk, 8 << 20));
    let kill = async {
        while observer.find_disk("a").await.unwrap().size_bytes == disk.size_bytes {
            // A read needs no timer, and the paused clock advances only while every task waits.
            cluster.env.sleep(Duration::from_millis(1)).await;
        }
        n4.process.kill();
    };
    let (reply, killed) = join(shrink, cluster.env.timeout(A_WHILE, kill)).await;
    assert!(killed.is_ok(), "the disk kept its size: {reply:?}");
    assert!(!matches!(reply, Ok(Ok(_))), "{reply:?}");

    let page = observer.audit(&AuditFilter::default()).await.unwrap();
    let newest = &page.entries[0];
    assert_eq!(
        (&*newest.action, newest.outcome),
        ("disk.resize", AuditOutcome::Unknown)
    );
}

#[tokio::test(start_paused = true)]
async fn one_of_concurrent_claims_wins_and_its_response_is_replayed_to_its_principal_alone() {
    let (_cluster, machines) = Cluster::of_three().await;
    let clients = machines.each_ref().map(Machine::admin);
    let claims = clients
        .iter()
        .map(|one| one.claim_idempotency_key("k", b"POST a"));
    let mut states: Vec<_> = join_all(claims)
        .await
        .into_iter()
        .map(Result::unwrap)
        .collect();
    states.retain(|state| *state != IdempotencyState::InProgress);
    let [IdempotencyState::New(claim)] = &states[..] else {
        panic!("{states:?}");
    };
    let (status, body) = (201, b"{}".to_vec());
    let completed = clients[0].complete_idempotency_key(claim, status, body.clone());
    completed.await.unwrap();

    let replay = clients[1].claim_idempotency_key("k", b"POST a").await;
    assert_eq!(replay, Ok(IdempotencyState::Done { status, body }));
    let reuse = clients[2].claim_idempotency_key("k", b"POST b").await;
    assert_eq!(reuse, Ok(IdempotencyState::Reused));
    let stranger = machines[0].client(Principal::anonymous(String::new()));
    let own = stranger.claim_idempotency_key("k", b"POST a").await;
    assert!(matches!(own, Ok(IdempotencyState::New(_))), "{own:?}");
    for key in ["", "\n", &"k".repeat(256)] {
        assert_eq!(
            code(stranger.claim_idempotency_key(key, b"").await),
            ErrorCode::Invalid
        );
    }
    assert_eq!(audited(&clients[0]).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_name_of_any_length_gets_a_short_refusal() {
    let (cluster, [first, ..]) = Cluster::of_three().await;
    let address = vec![first.node.rpc_address()];
    let remote = AdminClient::new(cluster.network.env(), address).unwrap();
    // Quoted, each of these bytes takes five, which would overflow a reply.
    let error = remote
        .show_disk(&"\u{1}".repeat(4 << 20))
        .await
        .unwrap_err();
    assert_eq!(error.message, "a request has at most 262144 bytes");
    let error = remote
        .show_disk(&"\u{1}".repeat(1 << 17))
        .await
        .unwrap_err();
    assert_eq!(error.code, ErrorCode::NotFound);
    assert!(error.message.len() < 5000);
}
