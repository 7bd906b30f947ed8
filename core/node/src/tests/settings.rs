//! The settings of a disk through changes and copies.

use hedgerow_admin::{AdminClient, DiskDetails, ErrorCode};
use hedgerow_protocol::Codec;
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json};

use super::cluster::Cluster;

fn form<T: DeserializeOwned>(json: Value) -> T {
    from_value(json).unwrap()
}

async fn change(admin: &AdminClient, change: Value) -> DiskDetails {
    let seen = admin.show_disk("db").await.unwrap();
    admin.change_disk(&seen, form(change)).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_clone_keeps_the_policy_and_names_what_it_does_not_take() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let spec = json!({
        "name": "db", "size_bytes": 1 << 20, "description": "mail", "protected": true,
        "codec": "zstd", "qos": {"max_iops": 50},
    });
    admin.provision_disk(form(spec), None).await.unwrap();
    let clone = async |spec| admin.clone_disk("db", form(spec), None).await.unwrap();
    let bare = clone(json!({"name": "test"})).await;
    assert_eq!((bare.codec, bare.qos.max_iops), (Codec::Zstd, Some(50)));
    let lacking = "test does not have these settings of db: --description mail, --protect";
    assert_eq!(bare.warnings.last().unwrap(), lacking);
    let full = clone(json!({"name": "full", "description": "own", "protected": true})).await;
    assert!(!full.warnings.concat().contains("does not have"));
}

#[tokio::test(start_paused = true)]
async fn erasure_coding_that_is_turned_off_and_on_keeps_its_delay() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let coded = json!({"erasure": "2+1", "erasure_after_seconds": 60});
    let (off, on) = (json!({"erasure": "off"}), json!({"erasure": "2+1"}));
    let spec = form(json!({"name": "db", "size_bytes": 1 << 20}));
    admin.provision_disk(spec, None).await.unwrap();
    let mut class = (admin
        .create_class(form(json!({"name": "cold"})), None)
        .await)
        .unwrap();
    for (request, seconds) in [(coded, Some(60)), (off, None), (on, Some(60))] {
        let disk = change(&admin, request.clone()).await;
        class = admin.change_class(&class, form(request)).await.unwrap();
        assert_eq!(disk.erasure_after_seconds, seconds);
        assert_eq!(class.erasure_after_seconds, seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn a_plain_disk_awaits_missing_nodes_unless_its_nonce_is_given() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let spec = json!({"name": "db", "size_bytes": 1 << 20, "replication_factor": 4});
    for (nonce, code) in [
        (None, ErrorCode::Unavailable),
        (Some(2), ErrorCode::Invalid),
    ] {
        let refusal = n1.admin().provision_disk(form(spec.clone()), nonce).await;
        assert_eq!(refusal.unwrap_err().code, code);
    }
}
