//! What a recovery suspends, and how an admin confirms it.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_admin::{
    AdminClient, AlertKind, ErrorCode, NewAccessKey, NewToken, RoleName, SuspendedKind,
};
use hedgerow_env::{SuspendedCertificates, WallTime};
use hedgerow_iam::CredentialError;
use hedgerow_namespace::grants::{ContainerSettings, TEMP_URL_KEYS};
use hedgerow_protocol::{
    AuthorityRecord, CredentialRecord, Extensions, HostCertificateRecord, JoinSecret, ObjectError,
    RecordTable, RecoveryReport, RecoveryRun, RevocationList, Role, TAG_HOST_AUTHORITY,
};

use super::bucket_management::form;
use super::cluster::{A_WHILE, Cluster, Machine};
use super::peers::{add, invite, only_peer, set_dialer, start};
use crate::{CertificateOrder, LocalAuthority, Signer, TrustedAuthority};

/// Returns its secret.
pub(super) async fn token(admin: &AdminClient, name: &str) -> String {
    let new = NewToken {
        name: name.into(),
        role: RoleName::Admin,
        tenant: None,
        expires_in_seconds: None,
    };
    admin.create_token(&new).await.unwrap().secret.unwrap()
}

/// Returns its id.
async fn key(admin: &AdminClient, name: &str) -> String {
    let new = NewAccessKey {
        name: name.into(),
        ..NewAccessKey::default()
    };
    admin.create_access_key(&new).await.unwrap().key.id
}

async fn key_refusal(machine: &Machine, id: &str) -> Option<CredentialError> {
    // Outlasts the gateways' cache.
    machine.node.env().sleep(A_WHILE).await;
    let objects = machine.node.objects();
    objects.key_holder(id).await.unwrap().err()
}

/// Recovers the cluster at `n1`, its only survivor.
pub(super) async fn recover(
    cluster: &mut Cluster,
    n1: Machine,
    lost: &[&str],
) -> (Machine, RecoveryReport) {
    let disk = cluster.kill(1, n1);
    cluster.recovery = true;
    let n1 = cluster.start(1, disk).await;
    let run = RecoveryRun {
        nonce: 1,
        applies: true,
        lost: lost.iter().map(|name| (*name).to_owned()).collect(),
        ..RecoveryRun::default()
    };
    let report = n1.admin().recover(&run, |_| {}).await.unwrap();
    let disk = cluster.kill(1, n1);
    cluster.recovery = false;
    (cluster.start(1, disk).await, report)
}

/// The Swift account of the buckets without a tenant.
async fn account_at(machine: &Machine) -> hedgerow_namespace::Account {
    let store = machine.node.objects();
    store.service().account(None).await.unwrap().unwrap()
}

async fn suspended(admin: &AdminClient) -> Vec<String> {
    let all = admin.suspended().await.unwrap();
    all.into_iter().map(|one| one.name).collect()
}

#[tokio::test(start_paused = true)]
async fn a_stale_root_admits_no_earlier_token_or_key_until_it_is_confirmed() {
    let (mut cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let (leaver, stayer) = (token(&admin, "leaver").await, token(&admin, "stayer").await);
    let app = key(&admin, "app").await;
    cluster.env.sleep(A_WHILE).await;
    n1.process.kill();
    cluster.env.sleep(A_WHILE).await;
    n2.admin().revoke_token("leaver").await.unwrap();
    drop((cluster.kill(2, n2), cluster.kill(3, n3)));
    let (n1, report) = recover(&mut cluster, n1, &["n2", "n3"]).await;
    let warnings = report.warnings.join(" ");
    assert!(warnings.contains("hedgerow recover confirm --all"));

    let admin = n1.admin();
    let refusal = admin.authenticate(&leaver).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::Unauthenticated);
    assert!(refusal.message.contains("recover confirm token leaver"));
    let refusal = key_refusal(&n1, &app).await;
    assert_eq!(refusal, Some(CredentialError::Suspended(app.clone())));
    assert!(admin.tokens().await.unwrap().iter().all(|it| it.suspended));
    assert!(admin.access_keys().await.unwrap()[0].suspended);
    let warnings = admin.status().await.unwrap().warnings.join(" ");
    assert!(warnings.contains("the token stayer, the access key app"));

    let (later, later_key) = (token(&admin, "later").await, key(&admin, "later").await);
    admin.authenticate(&later).await.unwrap();
    assert_eq!(key_refusal(&n1, &later_key).await, None);

    let confirm = |name| admin.confirm_suspended(Some((SuspendedKind::Token, name)));
    assert_eq!(confirm("app").await.unwrap_err().code, ErrorCode::NotFound);
    assert_eq!(confirm("stayer").await.unwrap().len(), 1);
    assert_eq!(confirm("stayer").await.unwrap(), []);
    admin.authenticate(&stayer).await.unwrap();
    admin.finish_recovery().await.unwrap();
    assert_eq!(suspended(&admin).await, ["leaver", "app"]);

    admin.revoke_token("leaver").await.unwrap();
    assert_eq!(admin.confirm_suspended(None).await.unwrap().len(), 1);
    assert_eq!(key_refusal(&n1, &app).await, None);
    admin.authenticate(&leaver).await.unwrap_err();
    let alerts = admin.alerts().await.unwrap();
    assert!(
        alerts
            .iter()
            .all(|it| it.kind != AlertKind::AccessSuspended)
    );
}

#[tokio::test(start_paused = true)]
async fn a_stale_root_suspends_peers_and_the_keys_of_temporary_urls() {
    const KEY: &str = "temp-url-key";
    let (mut cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let seeds = cluster.seed_nodes.clone();
    let fra = start(&mut cluster, 4, 4).await;
    cluster.seed_nodes = seeds;
    for machine in [&n1, &n2, &n3] {
        set_dialer(machine, 1);
    }
    let token = invite(&n1, "fra", None).await;
    add(&fra, &token, None).await.unwrap();
    let mut account = account_at(&n1).await;
    account.record.metadata.insert(KEY.into(), "k".into());
    (n1.node.objects().service().set_account(account).await).unwrap();
    cluster.env.sleep(A_WHILE).await;
    drop((cluster.kill(2, n2), cluster.kill(3, n3)));
    let (n1, _) = recover(&mut cluster, n1, &["n2", "n3"]).await;
    set_dialer(&n1, 1);

    let admin = n1.admin();
    assert_eq!(suspended(&admin).await, ["fra", KEY]);
    assert!(account_at(&n1).await.record.is_suspended(KEY));
    for side in [&n1, &fra] {
        let error = only_peer(side).await.error.unwrap();
        assert!(error.contains("recover confirm peer"), "{error}");
    }

    let peer = Some((SuspendedKind::Peer, "fra"));
    admin.confirm_suspended(peer).await.unwrap();
    assert_eq!(only_peer(&n1).await.error, None);
    assert_eq!(suspended(&admin).await, [KEY]);
    let store = n1.node.objects();
    let of_containers = || store.service().container_key_suspension();
    assert!(of_containers().await.unwrap().is_some());
    admin.confirm_suspended(None).await.unwrap();
    assert_eq!(of_containers().await.unwrap(), None);
    assert!(!account_at(&n1).await.record.is_suspended(KEY));
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_containers_are_listed_and_confirmed_by_name_or_all_at_once() {
    const NAMES: [&str; 2] = ["signed:temp-url-key", "signed:temp-url-key-2"];
    let (mut cluster, [n1, n2, n3]) = Cluster::of_three_large().await;
    for name in ["plain", "signed"] {
        let new = form(serde_json::json!({ "name": name }));
        n1.admin().create_bucket(new, None).await.unwrap();
    }
    let bucket = n1.node.objects().bucket("signed").await.unwrap();
    let setting = bucket.configure::<ObjectError>(|config| {
        let mut settings = ContainerSettings::default();
        (settings.metadata).extend(TEMP_URL_KEYS.map(|key| (key.to_owned(), "k".to_owned())));
        settings.store(config);
        Ok(())
    });
    setting.await.unwrap();
    drop(bucket);
    cluster.env.sleep(A_WHILE).await;
    drop((cluster.kill(2, n2), cluster.kill(3, n3)));
    let (n1, _) = recover(&mut cluster, n1, &["n2", "n3"]).await;
    cluster.env.sleep(A_WHILE).await;

    let admin = n1.admin();
    assert_eq!(suspended(&admin).await, NAMES);
    let first = Some((SuspendedKind::TempUrlKey, NAMES[0]));
    assert_eq!(admin.confirm_suspended(first).await.unwrap().len(), 1);
    assert_eq!(admin.confirm_suspended(first).await.unwrap(), []);
    assert_eq!(suspended(&admin).await, [NAMES[1]]);
    let rest = admin.confirm_suspended(None).await.unwrap();
    assert_eq!(Vec::from_iter(rest.iter().map(|it| &*it.name)), [NAMES[1]]);
    assert!(suspended(&admin).await.is_empty());
}

/// Knows that the certificates with odd serial numbers are revoked.
struct Survivor;

impl Signer for Survivor {
    fn trusted(&self) -> TrustedAuthority {
        TrustedAuthority {
            certificate: String::new(),
            fingerprint: [0; 32],
            expires: WallTime(u64::MAX / 2),
        }
    }

    fn trusts(&self, _: &str) -> bool {
        true
    }

    fn local(&self) -> Option<&LocalAuthority> {
        None
    }

    fn address(&self) -> String {
        "n1:1".into()
    }

    fn node_lifetime(&self) -> Duration {
        A_WHILE
    }

    fn key_digest(&self, _: &str) -> Result<[u8; 32], String> {
        Err("it reads no request".into())
    }

    fn hash(&self, _: &AuthorityRecord, _: &JoinSecret) -> Result<[u8; 32], String> {
        Err("it hashes nothing".into())
    }

    fn sign(
        &self,
        _: &AuthorityRecord,
        _: &CertificateOrder<'_>,
    ) -> Result<(String, WallTime), String> {
        Err("it signs nothing".into())
    }

    fn refuse(&self, _: &RevocationList) {}

    fn knows_revoked(&self, serial: u128) -> bool {
        serial % 2 == 1
    }

    fn suspend(&self, _: &SuspendedCertificates) {}
}

/// Records a credential with this serial number, and a host's certificate with that plus 10.
async fn record_certificates(machine: &Machine, serial: u128) {
    let (service, expires) = (machine.service(), WallTime(u64::MAX / 2));
    let credential = CredentialRecord {
        serial: format!("{serial:032x}"),
        name: format!("user{serial}"),
        role: Role::Admin,
        created: WallTime(0),
        expires,
        revoked: false,
        certificate: String::new(),
        extensions: Extensions::default(),
    };
    let key = format!("credential/{}", credential.serial).into_bytes();
    let store = |_| Ok(Some(credential.clone()));
    let storing = (service.cluster()).update_record(RecordTable::PKI, &key, store);
    storing.await.unwrap();
    let mut host = HostCertificateRecord::default();
    (host.serial, host.name, host.expires) = (serial + 10, format!("host{serial}"), expires);
    host.extensions.set(TAG_HOST_AUTHORITY, vec![0; 32]);
    let key = format!("host/{:032x}", host.serial).into_bytes();
    let store = |_| Ok(Some(host.clone()));
    let storing = (service.cluster()).update_record(RecordTable::PKI, &key, store);
    storing.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_stale_root_learns_the_revocations_that_a_survivor_knows() {
    let (mut cluster, [n1, n2, n3]) = Cluster::of_three().await;
    for serial in [1, 2] {
        record_certificates(&n1, serial).await;
    }
    cluster.env.sleep(A_WHILE).await;
    drop((cluster.kill(2, n2), cluster.kill(3, n3)));
    let (n1, _) = recover(&mut cluster, n1, &["n2", "n3"]).await;
    let admin = n1.admin();
    assert!(suspended(&admin).await.is_empty());
    n1.node.install_signer(Arc::new(Survivor));
    assert!(n1.node.load_revocations().await);
    assert_eq!(suspended(&admin).await, ["user2", "host2"]);
}

#[tokio::test(start_paused = true)]
async fn a_complete_root_suspends_nothing() {
    let mut cluster = Cluster::empty();
    cluster.seed_nodes = 1..=1;
    let n1 = cluster.add(1).await;
    let secret = token(&n1.admin(), "kept").await;
    let (n1, report) = recover(&mut cluster, n1, &[]).await;
    let warnings = report.warnings.join(" ");
    assert!(!warnings.contains("suspend"), "{warnings}");
    n1.admin().authenticate(&secret).await.unwrap();
}
