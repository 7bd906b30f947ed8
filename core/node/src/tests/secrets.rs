//! Wrapped secrets through whole nodes: on their drives, in an outage, a rotation and an upgrade.

pub(super) mod authority;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_admin::{
    AdminClient, AdminError, Alert, AlertKind, ErrorCode, Health, KmsNodeState, KmsStatus,
    RotationSpec,
};
use hedgerow_env::{BoxFuture, KeyError, KeyService, Secret};
use hedgerow_iscsi::initiator::{ConnectError, InitiatorConfig, InitiatorSession, SessionError};
use hedgerow_iscsi::{ChapAccount, ChapCredentials, target_name};
use hedgerow_protocol::{
    ObjectError, Roles, S3Access, S3Secret, WebhookDelivery, WebhookUrl, is_wrapped_secret,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json};

use super::cluster::{A_WHILE, Cluster, Machine};

const KEY: &str = "Access0Key0Secret0Of0Forty0Letters000000";
const CHAP: &str = "the-initiators-secret";
const MUTUAL: &str = "the-targets-own-secret";
const TARGET: &str = "the-backup-targets-secret";
const TOKEN: &str = "the-backup-session-token";
const TEMP_URL: &str = "the-key-of-temporary-urls";
const WEBHOOK: &str = "https://hooks.example.org/the-webhooks-key";
const ALL: [&str; 7] = [KEY, CHAP, MUTUAL, TARGET, TOKEN, TEMP_URL, WEBHOOK];

const AUTHENTICATION_FAILURE: u16 = 0x0201;
const SERVICE_UNAVAILABLE: u16 = 0x0301;

/// Wraps by XOR with the length of the master key's name, and authenticates nothing.
#[derive(Default)]
struct Service(Mutex<Behaviour>);

#[derive(Default)]
struct Behaviour {
    is_down: bool,
    lacks_key_file: bool,
    has_wrong_keys: bool,
    lost: Option<&'static str>,
    calls: usize,
}

fn missing_key_file() -> KeyError {
    KeyError::Unavailable("key file master.key: No such file or directory".into())
}

impl Service {
    fn with<T>(&self, act: impl FnOnce(&mut Behaviour) -> T) -> T {
        act(&mut self.0.lock().unwrap())
    }

    fn xor(&self, master: &str, bytes: &[u8]) -> Result<Vec<u8>, KeyError> {
        self.with(|it| {
            it.calls += 1;
            if it.is_down {
                return Err(KeyError::Unavailable("connection refused".into()));
            }
            if it.lacks_key_file {
                return Err(missing_key_file());
            }
            if it.lost == Some(master) {
                return Err(KeyError::UnknownKey(master.into()));
            }
            let key = u8::try_from(master.len()).unwrap() + u8::from(it.has_wrong_keys);
            Ok(bytes.iter().map(|byte| byte ^ key).collect())
        })
    }
}

impl KeyService for Service {
    fn describe(&self) -> String {
        "the test's key service".into()
    }

    fn first_key(&self) -> BoxFuture<'_, Result<String, KeyError>> {
        Box::pin(async { Ok("a".into()) })
    }

    fn key_file(&self) -> BoxFuture<'_, Result<Option<Secret>, KeyError>> {
        Box::pin(async {
            match self.with(|it| it.lacks_key_file) {
                true => Err(missing_key_file()),
                false => Ok(Some(Secret::new(b"keys".to_vec()))),
            }
        })
    }

    fn next_key<'a>(&'a self, current: &'a str) -> BoxFuture<'a, Result<String, KeyError>> {
        Box::pin(async move { Ok(format!("{current}x")) })
    }

    fn wrap<'a>(
        &'a self,
        master: &'a str,
        _context: &'a [u8],
        secret: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, KeyError>> {
        Box::pin(async move { self.xor(master, secret) })
    }

    fn unwrap<'a>(
        &'a self,
        master: &'a str,
        _context: &'a [u8],
        wrapped: &'a [u8],
    ) -> BoxFuture<'a, Result<Secret, KeyError>> {
        Box::pin(async move { self.xor(master, wrapped).map(Secret::new) })
    }
}

fn form<T: DeserializeOwned>(json: Value) -> T {
    from_value(json).unwrap()
}

/// Three nodes that store. Those that are added later have only a proxy, with a portal.
async fn stores(mut cluster: Cluster) -> (Cluster, [Machine; 3]) {
    cluster.roles = Roles::PAGES.with(Roles::HBLOCK);
    let (mut cluster, stores) = cluster.with_three().await;
    (cluster.roles, cluster.has_portals) = (Roles::PROXY, true);
    (cluster, stores)
}

/// The stores, and `n4` with the key service.
async fn stage() -> (Cluster, [Machine; 3], Machine, Arc<Service>) {
    let (mut cluster, stores) = stores(Cluster::empty()).await;
    let service = Arc::new(Service::default());
    cluster.key_service = Some(service.clone());
    let front = cluster.add(4).await;
    (cluster, stores, front, service)
}

async fn put_key(admin: &AdminClient, secret: &str) -> Result<String, AdminError> {
    let new = form(json!({"name": "app"}));
    Ok(admin.put_access_key(&new, secret).await?.id)
}

async fn set_access(admin: &AdminClient, access: Value) -> Result<(), AdminError> {
    let seen = admin.show_disk("db").await.unwrap();
    let change = form(json!({"access": access}));
    admin.change_disk(&seen, change).await.map(drop)
}

async fn set_temp_url_key(machine: &Machine, key: &str) {
    let store = machine.node.objects();
    let mut account = store.service().account(None).await.unwrap().unwrap();
    (account.record.metadata).insert("temp-url-key".into(), key.into());
    store.service().set_account(account).await.unwrap();
}

async fn temp_url_key(machine: &Machine) -> String {
    let account = machine.node.objects().service().account(None).await;
    account.unwrap().unwrap().record.metadata["temp-url-key"].clone()
}

/// Stores one secret of each kind through `machine`, and returns the access key's id.
async fn store_all(machine: &Machine) -> String {
    let admin = machine.admin();
    let id = put_key(&admin, KEY).await.unwrap();
    let access = json!({"chap": {"user": "host", "secret": CHAP}});
    let spec = json!({"name": "db", "size_bytes": 1 << 20, "access": access});
    admin.provision_disk(form(spec), None).await.unwrap();
    let mutual = json!({"mutual_chap": {"user": "storage", "secret": MUTUAL}});
    set_access(&admin, mutual).await.unwrap();
    let access = S3Access {
        secret_access_key: S3Secret(TARGET.into()),
        session_token: Some(S3Secret(TOKEN.into())),
        ..S3Access::default()
    };
    let added = admin.add_backup_target("far".into(), "s3://b".into(), Some(access), None);
    added.await.unwrap();
    set_temp_url_key(machine, TEMP_URL).await;
    admin.set_webhook(Some(WEBHOOK.into())).await.unwrap();
    id
}

/// A session with mutual CHAP at the node `number`, or the status that refused it.
async fn log_in(
    cluster: &Cluster,
    (number, disk): (u64, &str),
    secret: &str,
) -> Result<InitiatorSession, u16> {
    let account = |user: &str, secret: &str| ChapAccount {
        user: user.into(),
        secret: secret.into(),
    };
    let mut config = InitiatorConfig::new("iqn.x:host", &target_name(disk).unwrap());
    config.chap = Some(ChapCredentials {
        initiator: account("host", secret),
        target: Some(account("storage", MUTUAL)),
    });
    match InitiatorSession::connect(&cluster.env, &format!("n{number}:3260"), config).await {
        Ok(session) => Ok(session),
        Err(ConnectError::Session(SessionError::Refused { status })) => Err(status),
        Err(error) => panic!("{error}"),
    }
}

async fn key_secret(machine: &Machine, id: &str) -> Result<String, ObjectError> {
    let key = machine.node.objects().service().access_key(id).await?;
    Ok(key.unwrap().secret.clone())
}

/// The proxy node `number` has every secret of [`store_all`].
async fn check_all(cluster: &Cluster, (number, machine): (u64, &Machine), id: &str) {
    let admin = machine.admin();
    assert_eq!(key_secret(machine, id).await.unwrap(), KEY);
    assert_eq!(log_in(cluster, (number, "db"), CHAP).await.err(), None);
    let wrong = log_in(cluster, (number, "db"), "another-secret").await;
    assert_eq!(wrong.err(), Some(AUTHENTICATION_FAILURE));
    let access = admin.open_backup_target("far").await.unwrap().s3.unwrap();
    assert_eq!(access.secret_access_key.0, TARGET);
    assert_eq!(access.session_token.unwrap().0, TOKEN);
    assert_eq!(temp_url_key(machine).await, TEMP_URL);
    let webhook = admin.webhook_record().await.unwrap().unwrap();
    assert_eq!(webhook.url.0, WEBHOOK);
}

/// Those of `texts` that some file of `machine` has.
fn on_drive<'a>(machine: &Machine, texts: &[&'a str]) -> Vec<&'a str> {
    let mut all = String::new();
    for path in machine.disk.paths("") {
        let content = machine.disk.content(&path);
        // Most of a journal is zeros.
        let pages = content.chunks(4096).filter(|page| **page != [0; 4096]);
        all += &String::from_utf8_lossy(&pages.collect::<Vec<_>>().concat());
    }
    (texts.iter().copied().filter(|text| all.contains(text))).collect()
}

async fn status(machine: &Machine) -> KmsStatus {
    machine.admin().kms_status().await.unwrap()
}

/// How many secrets are wrapped, and how many in the clear.
async fn counts(machine: &Machine) -> (u64, u64) {
    let secrets = status(machine).await.secrets.unwrap();
    (secrets.wrapped, secrets.clear)
}

async fn masters_in_use(machine: &Machine) -> Vec<String> {
    let keys = status(machine).await.keys_in_use.into_iter();
    keys.map(|key| key.name).collect()
}

async fn rotate(admin: &AdminClient) -> Result<(), AdminError> {
    let begun = admin.begin_rotation(RotationSpec::default()).await?;
    assert_eq!(admin.continue_rotation(begun).await?.left, Some(0));
    Ok(())
}

fn problem(machine: &Machine) -> Option<KeyError> {
    machine.node.proxy().unwrap().secret_keys().problem()
}

#[tokio::test(start_paused = true)]
async fn no_file_has_a_secret_and_nodes_without_a_key_service_use_them_all() {
    let (mut cluster, stores, front, service) = stage().await;
    cluster.key_service = None;
    let plain = cluster.add(5).await;
    let (id, admin) = (store_all(&stores[0]).await, stores[1].admin());
    let clone = admin.clone_disk("db", form(json!({"name": "copy"})), None);
    clone.await.unwrap();
    let delivery = WebhookDelivery {
        error: Some("refused".into()),
        ..WebhookDelivery::default()
    };
    let url = WebhookUrl(WEBHOOK.into());
    stores[0]
        .admin()
        .note_delivery(url, delivery)
        .await
        .unwrap();
    assert_eq!(admin.webhook().await.unwrap().error.unwrap(), "refused");
    assert_eq!(counts(&front).await, (9, 0));

    let same = json!({"chap": {"user": "host", "secret": MUTUAL}});
    let refusal = set_access(&admin, same).await.unwrap_err();
    assert!(refusal.message.contains("must differ"), "{refusal}");
    let as_if_wrapped = json!({"chap": {"user": "host", "secret": "\u{0}1:AAAAAAAAAAAAAAAA"}});
    let refusal = set_access(&admin, as_if_wrapped).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::Invalid);

    let calls = service.with(|it| it.calls);
    check_all(&cluster, (4, &front), &id).await;
    check_all(&cluster, (5, &plain), &id).await;
    assert_eq!(log_in(&cluster, (5, "copy"), CHAP).await.err(), None);
    assert_eq!(service.with(|it| it.calls), calls);
    for machine in &stores {
        assert_eq!(on_drive(machine, &[&ALL[..], &[&id]].concat()), [&id]);
    }

    // With a wrong key, a node is reported and still serves.
    service.with(|it| it.has_wrong_keys = true);
    cluster.key_service = Some(service);
    let front = cluster.restart(4, front).await;
    check_all(&cluster, (4, &front), &id).await;
    assert_eq!(status(&front).await.nodes[0].state, KmsNodeState::Failing);
}

#[tokio::test(start_paused = true)]
async fn without_the_key_service_a_node_goes_on_or_has_its_clients_retry() {
    let (cluster, _stores, front, service) = stage().await;
    service.with(|it| it.is_down = true);
    let refusal = put_key(&front.admin(), KEY).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::Unavailable);
    service.with(|it| it.is_down = false);
    let id = store_all(&front).await;
    service.with(|it| it.is_down = true);
    check_all(&cluster, (4, &front), &id).await;
    assert_eq!(problem(&front), None);

    let front = cluster.restart(4, front).await;
    let refusal = key_secret(&front, &id).await;
    assert!(matches!(refusal, Err(ObjectError::Unavailable(_))));
    for secret in [CHAP, ""] {
        let login = log_in(&cluster, (4, "db"), secret).await;
        assert_eq!(login.err(), Some(SERVICE_UNAVAILABLE));
    }
    assert!(matches!(problem(&front), Some(KeyError::Unavailable(_))));
    let alerts = front.admin().status().await.unwrap().alerts;
    let is_about_keys = |alert: &Alert| alert.kind == AlertKind::KeyUnavailable;
    assert!(alerts.iter().any(is_about_keys), "{alerts:?}");
    let masking = json!({"initiators": ["iqn.x:host"]});
    set_access(&front.admin(), masking).await.unwrap();

    service.with(|it| it.is_down = false);
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(problem(&front), None);
    check_all(&cluster, (4, &front), &id).await;
}

#[tokio::test(start_paused = true)]
async fn a_key_file_that_goes_missing_is_reported_sooner_than_an_outage() {
    let (cluster, _stores, front, service) = stage().await;
    let spec = form(json!({"name": "db", "size_bytes": 1 << 30, "encryption": "aes-256-gcm"}));
    front.admin().provision_disk(spec, None).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    for (is_outage, expected) in [(true, Health::Ok), (false, Health::Critical)] {
        service.with(|it| (it.is_down, it.lacks_key_file) = (is_outage, !is_outage));
        let calls = service.with(|it| it.calls);
        while service.with(|it| it.calls) == calls {
            cluster.env.sleep(Duration::from_millis(100)).await;
        }
        cluster.env.sleep(Duration::from_secs(3)).await;
        assert_eq!(front.admin().status().await.unwrap().health, expected);
        service.with(|it| (it.is_down, it.lacks_key_file) = (false, false));
        cluster.env.sleep(A_WHILE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_rotation_frees_the_old_master_key_and_secrets_of_a_lost_one_can_be_replaced() {
    let (cluster, _stores, front, service) = stage().await;
    let id = store_all(&front).await;
    let begun = front.admin().begin_rotation(RotationSpec::default()).await;
    assert_eq!(begun.unwrap().master_key, "ax");
    assert_eq!(masters_in_use(&front).await, ["a"]);
    // The node still holds the secrets key.
    service.with(|it| it.lost = Some("a"));
    rotate(&front.admin()).await.unwrap();
    assert_eq!(masters_in_use(&front).await, ["ax"]);
    let front = cluster.restart(4, front).await;
    check_all(&cluster, (4, &front), &id).await;

    service.with(|it| it.lost = Some("ax"));
    let front = cluster.restart(4, front).await;
    let admin = front.admin();
    let refusal = rotate(&admin).await.unwrap_err();
    assert!(refusal.message.contains("delete or replace"), "{refusal}");
    let stranded = status(&front).await.secrets.unwrap().under_former_keys;
    assert_eq!(stranded.len(), 5, "{stranded:?}");
    assert!(is_wrapped_secret(&temp_url_key(&front).await));

    let key = admin.access_keys().await.unwrap().remove(0);
    admin.delete_access_key(&key).await.unwrap();
    admin.remove_backup_target("far").await.unwrap();
    let disk = admin.show_disk("db").await.unwrap().disk;
    set_access(&admin, json!({"chap": null})).await.unwrap();
    admin.delete_disk(&disk).await.unwrap();
    store_all(&front).await;
    rotate(&admin).await.unwrap();
    assert_eq!(masters_in_use(&front).await, ["axx"]);
    assert_eq!(status(&front).await.nodes[0].state, KmsNodeState::Ok);
    check_all(&cluster, (4, &front), &id).await;
}

#[tokio::test(start_paused = true)]
async fn a_bucket_whose_master_key_is_lost_is_named_until_that_returns() {
    let (cluster, stores, front, service) = stage().await;
    for name in ["photos", "plain"] {
        let spec = form(json!({ "name": name }));
        front.admin().create_bucket(spec, None).await.unwrap();
    }
    let bucket = front.node.objects().bucket("photos").await.unwrap();
    let staging = bucket.stage_object("key", None, hedgerow_namespace::sse::SseRequest::S3);
    drop(staging.await.unwrap());
    service.with(|it| it.lost = Some("a"));
    let front = cluster.restart(4, front).await;
    let admin = front.admin();
    // The first attempt makes a new secrets key.
    drop(rotate(&admin).await);
    rotate(&admin).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    let found = admin.status().await.unwrap();
    let subjects = Vec::from_iter(found.alerts.iter().map(|it| (it.kind, &*it.subject)));
    assert_eq!(subjects, [(AlertKind::KeyUnavailable, "photos")]);
    assert_eq!(found.health, Health::Degraded);
    let stranded = status(&front).await.secrets.unwrap().under_former_keys;
    assert!(
        matches!(&stranded[..], [one] if one.contains("bucket photos")),
        "{stranded:?}"
    );

    // One of them leads the root.
    let mut restarted = Vec::new();
    for (number, store) in (1..).zip(stores) {
        restarted.push(cluster.restart(number, store).await);
        for _ in 0..15 {
            let alerts = admin.status().await.unwrap().alerts;
            assert!(alerts.iter().any(|it| it.subject == "photos"), "{alerts:?}");
            cluster.env.sleep(Duration::from_secs(1)).await;
        }
    }

    service.with(|it| it.lost = None);
    rotate(&admin).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(admin.alerts().await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn an_operator_gets_a_key_only_with_the_manifest_of_a_disk_backup() {
    use hedgerow_protocol::{ManifestProof, Principal, Role};
    use ring::hmac::{HMAC_SHA256, Key, sign};
    let (_cluster, _stores, front, _service) = stage().await;
    let (key, wrapped) = front.admin().wrap_backup_key("any", None).await.unwrap();
    let derived = sign(&Key::new(HMAC_SHA256, &key.0), b"manifest");
    let signed = |fields: &[u8]| ManifestProof {
        fields: fields.to_vec(),
        mac: sign(&Key::new(HMAC_SHA256, derived.as_ref()), fields)
            .as_ref()
            .try_into()
            .unwrap(),
    };
    let mut principal = Principal::local();
    principal.role = Role::Operator;
    let operator = front.client(principal);
    let forged = ManifestProof {
        fields: b"[2]".into(),
        ..signed(b"[1]")
    };
    for rewrap in [false, true] {
        let open = |proof| operator.open_disk_backup_key("id", (wrapped.clone(), proof), rewrap);
        assert_eq!(open(signed(b"[1]")).await.unwrap().0, key);
        for proof in [signed(br#"{"version":1}"#), forged.clone()] {
            assert_eq!(open(proof).await.unwrap_err().code, ErrorCode::Forbidden);
        }
    }
    let opened = operator.open_backup_key("id", wrapped.clone()).await;
    assert_eq!(opened.unwrap_err().code, ErrorCode::Forbidden);
    let rewrapped = operator.wrap_backup_key("db", Some(wrapped.clone())).await;
    assert_eq!(rewrapped.unwrap_err().code, ErrorCode::Forbidden);
    let metadata = hedgerow_admin::METADATA_BACKUP;
    assert!(operator.wrap_backup_key(metadata, None).await.is_err());
    let (of_metadata, _) = front.admin().wrap_backup_key(metadata, None).await.unwrap();
    assert!(
        of_metadata
            .0
            .ends_with(&hedgerow_admin::METADATA_KEY_SUFFIX)
    );
    operator.check_backup_key("id", wrapped).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn sessions_stay_while_existing_secrets_are_wrapped() {
    let mut cluster = Cluster::empty();
    cluster.has_portals = true;
    let (mut cluster, [n1, n2, _n3]) = cluster.with_three().await;
    let id = store_all(&n1).await;
    let session = log_in(&cluster, (2, "db"), CHAP).await.unwrap();
    cluster.env.sleep(Duration::from_secs(10)).await;
    assert_eq!(counts(&n1).await, (0, 7));
    assert_eq!(on_drive(&n1, &ALL), ALL);

    cluster.key_service = Some(Arc::new(Service::default()));
    let _n4 = cluster.add(4).await;
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(counts(&n1).await, (7, 0));
    session.geometry().await.unwrap();
    check_all(&cluster, (2, &n2), &id).await;
}

#[tokio::test(start_paused = true)]
async fn existing_secrets_are_wrapped_once_a_node_has_a_key_service() {
    let (mut cluster, [n1, _n2, _n3]) = stores(Cluster::empty()).await;
    let id = store_all(&n1).await;
    assert_eq!(counts(&n1).await, (0, 7));
    cluster.key_service = Some(Arc::new(Service::default()));
    let front = cluster.add(4).await;
    assert_eq!(counts(&n1).await, (7, 0));
    check_all(&cluster, (4, &front), &id).await;
}

#[tokio::test(start_paused = true)]
async fn an_existing_nvme_secret_is_wrapped_once_a_node_has_a_key_service() {
    let (mut cluster, [n1, _n2, _n3]) = stores(Cluster::empty()).await;
    let secret = "DHHC-1:00:AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQHMnzFi:";
    let spec = json!({"name": "db", "size_bytes": 1 << 20, "access": {"nvme_secret": secret}});
    n1.admin().provision_disk(form(spec), None).await.unwrap();
    assert_eq!(counts(&n1).await, (0, 1));
    cluster.key_service = Some(Arc::new(Service::default()));
    let _front = cluster.add(4).await;
    assert_eq!(counts(&n1).await, (1, 0));
}

#[tokio::test(start_paused = true)]
async fn an_nvme_controller_secret_is_set_only_with_a_new_host_secret() {
    let key = |byte| json!(hedgerow_protocol::NvmeKey::untransformed([byte; 32]).to_text());
    let both = |host, own| json!({"nvme_secret": key(host), "nvme_controller_secret": key(own)});
    let alone = |own| json!({"nvme_controller_secret": key(own)});
    for is_wrapped in [false, true] {
        let (mut cluster, _stores) = stores(Cluster::empty()).await;
        if is_wrapped {
            cluster.key_service = Some(Arc::new(Service::default()));
        }
        let front = cluster.add(4).await;
        let admin = front.admin();
        let spec = json!({"name": "db", "size_bytes": 1 << 20, "access": both(1, 2)});
        admin.provision_disk(form(spec), None).await.unwrap();
        assert_eq!(counts(&front).await.0 > 0, is_wrapped);
        for access in [alone(3), both(1, 3)] {
            let refusal = set_access(&admin, access).await.unwrap_err().message;
            assert!(refusal.contains("needs a new host secret"), "{refusal}");
        }
        let (host, none) = (
            json!({"nvme_secret": key(5)}),
            json!({"nvme_controller_secret": null}),
        );
        for access in [both(1, 2), both(4, 3), host, none] {
            set_access(&admin, access).await.unwrap();
        }
        // Hosts may still expect the secret that was removed.
        let refusal = set_access(&admin, alone(6)).await.unwrap_err().message;
        assert!(refusal.contains("needs a new host secret"), "{refusal}");
        set_access(&admin, both(7, 6)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_secret_of_a_pair_is_wrapped_and_counted_in_both_clusters() {
    use super::peers::{add, invite, only_peer, two};
    let mut world = Cluster::empty();
    world.key_service = Some(Arc::new(Service::default()));
    let (_world, ams, fra) = two(world).await;
    let token = invite(&ams, "fra", None).await;
    add(&fra, &token, None).await.unwrap();
    for machine in [&ams, &fra] {
        let stored = machine.service().lookup().peers().await.unwrap().remove(0);
        assert!(is_wrapped_secret(&stored.link.unwrap().secret.0));
        let status = machine.admin().kms_status().await.unwrap();
        assert_eq!(status.secrets.unwrap().wrapped, 1);
        assert_eq!(only_peer(machine).await.incoming, Some(true));
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_node_gets_the_key_file() {
    use hedgerow_protocol::Principal;
    let (_cluster, _stores, front, _service) = stage().await;
    let read = async |name: &str| {
        let mut principal = Principal::local();
        principal.name = name.into();
        let text = front.client(principal).read_key_file().await;
        text.map(|text| text.unwrap().0).map_err(|error| error.code)
    };
    assert_eq!(read("node:00000000000000a1").await, Ok(b"keys".to_vec()));
    let plaintext = Principal::anonymous(String::new()).name;
    for name in ["credential:admin", "token:admin", &plaintext] {
        assert_eq!(read(name).await, Err(ErrorCode::Forbidden), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_node_with_the_key_of_an_unfinished_rotation_is_the_first_holder() {
    let (mut cluster, [n1, _n2, _n3], _n4, _service) = stage().await;
    put_key(&n1.admin(), KEY).await.unwrap();
    let behind = Arc::new(Service::default());
    behind.with(|it| it.lost = Some("ax"));
    cluster.key_service = Some(behind);
    let _n5 = cluster.add(5).await;
    let refused = n1.admin().begin_rotation(RotationSpec::default()).await;
    assert!(refused.unwrap_err().message.contains("created on n4"));
    let _n0 = cluster.add(0).await;
    let holders = n1.admin().key_holders().await.unwrap();
    assert_eq!(holders.working, ["n4", "n0", "n5"]);
}
