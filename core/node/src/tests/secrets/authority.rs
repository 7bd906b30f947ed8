//! The authority's key as a wrapped secret: in an upgrade, at nodes without a key service, and after
//! the loss of the master key.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_admin::{AdminError, ErrorCode, NewJoinToken, RotationSpec};
use hedgerow_env::WallTime;
use hedgerow_net::VersionRange;
use hedgerow_protocol::{
    AuthorityRecord, Extensions, JoinSecret, LEVEL_SAFE_DEFAULTS, RecordTable, RevocationList,
    protocol_version_of,
};

use super::{Service, counts, rotate, stage, status};
use crate::tests::cluster::{A_WHILE, Cluster, Machine};
use crate::{CertificateOrder, LocalAuthority, Signer, TrustedAuthority};

const PRIVATE_KEY: &str = "the-key-of-the-authority";

fn authority() -> AuthorityRecord {
    AuthorityRecord {
        certificate: "its certificate".into(),
        key: PRIVATE_KEY.into(),
        extensions: Extensions::default(),
    }
}

/// Hashes a join token only with the authority's key in the clear. It may have the key's file.
pub(in crate::tests) struct Notary(pub(in crate::tests) Option<LocalAuthority>);

impl Signer for Notary {
    fn trusted(&self) -> TrustedAuthority {
        TrustedAuthority {
            certificate: authority().certificate,
            fingerprint: [0; 32],
            expires: WallTime(u64::MAX / 2),
        }
    }

    fn trusts(&self, _: &str) -> bool {
        false
    }

    fn local(&self) -> Option<&LocalAuthority> {
        self.0.as_ref()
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

    fn hash(&self, authority: &AuthorityRecord, _: &JoinSecret) -> Result<[u8; 32], String> {
        (authority.key == PRIVATE_KEY)
            .then_some([1; 32])
            .ok_or_else(|| "this is another key".into())
    }

    fn sign(
        &self,
        _: &AuthorityRecord,
        _: &CertificateOrder<'_>,
    ) -> Result<(String, WallTime), String> {
        Err("it signs nothing".into())
    }

    fn suspend(&self, _: &hedgerow_env::SuspendedCertificates) {}

    fn refuse(&self, _: &RevocationList) {}
}

/// As release 1.0 does.
async fn store_in_the_clear(machine: &Machine) {
    let (service, store) = (machine.service(), |_| Ok(Some(authority())));
    let storing = (service.cluster()).update_record(RecordTable::PKI, AuthorityRecord::ROW, store);
    storing.await.unwrap();
}

/// Has `machine` use the key in the root.
async fn use_key(machine: &Machine) -> Result<(), AdminError> {
    machine.node.install_signer(Arc::new(Notary(None)));
    let new = NewJoinToken {
        lifetime_seconds: None,
    };
    machine.admin().create_join_token(new).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn the_key_is_wrapped_by_the_upgrade_and_not_before() {
    let (mut cluster, former) = (Cluster::empty(), LEVEL_SAFE_DEFAULTS - 1);
    cluster.versions = VersionRange {
        newest: protocol_version_of(former),
        ..VersionRange::SPOKEN
    };
    let (mut cluster, [n1, n2, n3]) = cluster.with_three().await;
    store_in_the_clear(&n1).await;
    cluster.versions = VersionRange::SPOKEN;
    let (n1, n2) = (cluster.restart(1, n1).await, cluster.restart(2, n2).await);
    cluster.key_service = Some(Arc::new(Service::default()));
    let _n3 = cluster.restart(3, n3).await;
    // Long enough that the next pass of the sweep is more than a minute away.
    cluster.env.sleep(Duration::from_secs(180)).await;
    assert_eq!(counts(&n1).await, (0, 1));

    let admin = n1.admin();
    admin.finalise(LEVEL_SAFE_DEFAULTS, false).await.unwrap();
    cluster.env.sleep(Duration::from_secs(15)).await;
    assert_eq!(counts(&n1).await, (1, 0));
    use_key(&n2).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_file_of_the_key_is_the_way_back_from_a_lost_master_key() {
    let (cluster, [n1, n2, _n3], front, service) = stage().await;
    store_in_the_clear(&n1).await;
    let front = cluster.restart(4, front).await;
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(counts(&n1).await, (1, 0));
    service.with(|it| it.lost = Some("a"));
    let front = cluster.restart(4, front).await;
    assert_eq!(use_key(&n2).await.unwrap_err().code, ErrorCode::Unavailable);
    assert!(n2.admin().authority().await.unwrap().replicated);

    let admin = n1.admin();
    let begun = admin.begin_rotation(RotationSpec::default()).await.unwrap();
    assert!(admin.continue_rotation(begun).await.is_err());
    let named = status(&n1).await.secrets.unwrap().under_former_keys;
    assert_eq!(named, ["the authority's key"]);

    let front = cluster.restart(4, front).await;
    let local = LocalAuthority {
        authority: authority(),
        first_credential: None,
    };
    front.node.install_signer(Arc::new(Notary(Some(local))));
    cluster.env.sleep(A_WHILE).await;
    rotate(&admin).await.unwrap();
    use_key(&n2).await.unwrap();
}
