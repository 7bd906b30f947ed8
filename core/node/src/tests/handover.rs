//! Disks, standbys, keys and destinations admit nobody whom a change does not name.

use hedgerow_admin::{AccessKeySpec, AdminClient, AdminError, DiskDetails, ErrorCode, NewTenant};
use hedgerow_protocol::{AdminReply, AdminRequest, MirrorId, MirrorRequest};
use serde_json::{Value, from_value, json};

use super::bucket_management::form;
use super::cluster::Cluster;
use super::mirrors::mirror;
use super::peers::{add, invite, two};

pub(super) async fn create_tenants(admin: &AdminClient, names: &[&str]) {
    for name in names {
        let new = form(json!({ "name": name }));
        admin.create_tenant(new, None).await.unwrap();
    }
}

pub(super) async fn change(
    admin: &AdminClient,
    name: &str,
    change: Value,
) -> Result<DiskDetails, AdminError> {
    let seen = admin.show_disk(name).await?;
    admin.change_disk(&seen, form(change)).await
}

pub(super) fn assert_needs_choice(result: Result<DiskDetails, AdminError>) {
    let refusal = result.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::Invalid, "{refusal}");
    assert!(refusal.message.contains("--keep-access"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn another_tenant_gets_a_disks_rules_only_on_request() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    create_tenants(&admin, &["acme", "beta"]).await;
    let spec = json!({
        "name": "db", "size_bytes": 1 << 20, "tenant": "acme", "qos": {"max_iops": 100},
        "access": {
            "initiators": ["iqn.2026-01.test:acme"], "hosts": ["kvm"],
            "chap": {"user": "acme", "secret": "the-chap-secret"},
        },
    });
    let before = admin.provision_disk(form(spec), None).await.unwrap();
    for tenant in [json!("beta"), Value::Null] {
        assert_needs_choice(change(&admin, "db", json!({ "tenant": tenant })).await);
        let clone = form(json!({"name": "copy", "tenant": tenant}));
        assert_needs_choice(admin.clone_disk("db", clone, None).await);
    }
    let removal = json!({"tenant": "beta", "access": {"chap": null}});
    assert_needs_choice(change(&admin, "db", removal).await);
    change(&admin, "db", json!({"tenant": "acme"}))
        .await
        .unwrap();

    let kept = json!({"tenant": "beta", "keep_access": true});
    assert_eq!(
        change(&admin, "db", kept).await.unwrap().access,
        before.access
    );

    let access = json!({"ip_ranges": ["192.0.2.0/24"]});
    let clone = form(json!({"name": "copy", "tenant": "acme", "access": access}));
    let clone = admin.clone_disk("db", clone, None).await.unwrap();
    let changed = change(&admin, "db", json!({"tenant": null, "access": access})).await;
    for replaced in [clone, changed.unwrap()] {
        let rules = &replaced.access;
        assert_eq!(rules.ip_ranges, ["192.0.2.0/24"]);
        assert!(
            rules.initiators.is_empty() && !rules.has_login(),
            "{rules:?}"
        );
        assert_eq!((replaced.closed, replaced.qos), (false, before.qos));
    }

    let dropped = json!({"tenant": "acme", "drop_access": true});
    assert!(change(&admin, "db", dropped).await.unwrap().closed);
    assert!(
        change(&admin, "db", json!({"tenant": "beta"}))
            .await
            .unwrap()
            .closed
    );
}

#[tokio::test(start_paused = true)]
async fn standbys_follow_their_peers_tenant_unless_they_were_given_to_another() {
    let (_world, ams, fra) = two(Cluster::large()).await;
    let token = invite(&ams, "fra", None).await;
    add(&fra, &token, None).await.unwrap();
    let (primary, admin) = (ams.admin(), fra.admin());
    let set_peer = |edit: Value| admin.change_peer("ams", form(edit));
    set_peer(json!({"class": "bronze"})).await.unwrap();
    create_tenants(&admin, &["standby", "own"]).await;
    let small = form(json!({"name": "small", "quota_bytes": 512}));
    admin.create_tenant(small, None).await.unwrap();
    for (name, kind) in [("db", "block"), ("given", "block"), ("home", "nfs")] {
        let spec = json!({"name": name, "type": kind, "size_bytes": 1 << 20, "class": "bronze"});
        primary.provision_disk(form(spec), None).await.unwrap();
    }
    let bucket = form(json!({"name": "files", "class": "bronze", "partitions": 1}));
    primary.create_bucket(bucket, None).await.unwrap();
    let create = MirrorRequest::Create {
        id: MirrorId(1),
        name: "all".into(),
        disks: ["db", "given", "home", "files"].map(Into::into).into(),
        peer: "fra".into(),
        every_ms: 3_600_000,
    };
    let reply = ams.node.admin(AdminRequest::Mirrors(create.into())).await;
    assert!(matches!(reply, AdminReply::Mirrors(_)), "{reply:?}");
    mirror(&fra, |it| it.safe_point().is_some()).await;
    change(&admin, "given", json!({"tenant": "own"}))
        .await
        .unwrap();
    let prepared = json!({"access": {"ip_ranges": ["192.0.2.0/24"]}});
    change(&admin, "db", prepared).await.unwrap();

    let refusal = set_peer(json!({"tenant": "small"})).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::QuotaExceeded, "{refusal}");
    for tenant in [Some("standby"), None] {
        set_peer(json!({ "tenant": tenant })).await.unwrap();
        for name in ["db", "home", "files"] {
            let standby = admin.show_disk(name).await.unwrap();
            assert_eq!(standby.tenant.as_deref(), tenant, "{name}");
            assert!(standby.closed || name == "files", "{name}");
        }
        let given = admin.show_disk("given").await.unwrap();
        assert_eq!(given.tenant.as_deref(), Some("own"));
    }
}

#[tokio::test(start_paused = true)]
async fn no_empty_list_or_missing_key_lifts_a_limit() {
    assert!(from_value::<AccessKeySpec>(json!({"name": "app", "buckets": []})).is_err());
    assert!(from_value::<NewTenant>(json!({"name": "acme", "proxies": []})).is_err());

    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    for limit in ["policy", "expires", "tenant", "issuer"] {
        let adding = admin.add_access_key(form(json!({"name": "app", limit: ""})));
        assert_eq!(
            adding.await.unwrap_err().code,
            ErrorCode::Invalid,
            "{limit}"
        );
    }
    let adding = admin.add_access_key(form(json!({"name": "app", "buckets": [""]})));
    assert_eq!(adding.await.unwrap_err().code, ErrorCode::Invalid);

    let new = form(json!({"name": "acme", "proxies": ["n2"]}));
    let acme = admin.create_tenant(new, None).await.unwrap();
    let set_proxies = |list: Value| admin.change_tenant(&acme, form(json!({ "proxies": list })));
    assert_eq!(
        set_proxies(json!([])).await.unwrap_err().code,
        ErrorCode::Invalid
    );
    assert!(
        set_proxies(json!(["any"]))
            .await
            .unwrap()
            .proxies
            .is_empty()
    );

    let url = "http://127.0.0.1:9/";
    for (spec, tenant) in [
        (json!({"url": url, "tenant": "acme"}), Some("acme")),
        (json!({ "url": url }), Some("acme")),
        (json!({"url": url, "tenant": null}), None),
    ] {
        let set = admin.set_destination("hook", form(spec)).await.unwrap();
        assert_eq!(set.tenant.as_deref(), tenant);
    }
}
