//! A tenant neither lifts nor forces a protection or a hold that the provider has set.

use hedgerow_admin::{AdminClient, AdminError, DeleteOptions, DiskDetails, ErrorCode};
use serde_json::{Value, json};

use super::{clone, code, create, form, snapshot};
use crate::tests::bucket_management::tenant;
use crate::tests::cluster::Cluster;

async fn set(client: &AdminClient, name: &str, change: Value) -> Result<DiskDetails, AdminError> {
    let seen = client.show_disk(name).await?;
    client.change_disk(&seen, form(change)).await
}

/// Each of these travels in another request.
fn changes(protected: bool) -> [Value; 3] {
    [
        json!({"protected": protected}),
        json!({"protected": protected, "description": "mail"}),
        json!({"protected": protected, "qos": {"max_iops": 1000}}),
    ]
}

#[tokio::test(start_paused = true)]
async fn a_protection_is_the_tenants_only_while_the_provider_has_not_set_it() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (admin, acme) = (n1.admin(), tenant(&n1, "acme").await);
    create(&acme, "a").await;
    for (on, off) in changes(true).into_iter().zip(changes(false)) {
        let own = set(&acme, "a", on.clone()).await.unwrap();
        assert!(own.protected_by_tenant);
        set(&admin, "a", json!({"description": "x"})).await.unwrap();
        set(&acme, "a", off.clone()).await.unwrap();

        for setters in [[&acme, &admin], [&admin, &acme]] {
            for setter in setters {
                set(setter, "a", on.clone()).await.unwrap();
            }
            let lifted = set(&acme, "a", off.clone()).await;
            assert_eq!(code(lifted), ErrorCode::Forbidden, "{off}");
            set(&admin, "a", off.clone()).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_disk_has_its_makers_protection_and_a_new_owner_lifts_none() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (admin, acme) = (n1.admin(), tenant(&n1, "acme").await);
    let spec = form(json!({"name": "a", "size_bytes": 1 << 20, "protected": true}));
    let own = acme.provision_disk(spec, None).await.unwrap();
    assert!(own.protected_by_tenant);
    for (maker, name, is_own) in [(&acme, "own", true), (&admin, "given", false)] {
        let spec = json!({"name": name, "protected": true});
        clone(maker, "a", spec).await.unwrap();
        let lifted = set(&acme, name, json!({"protected": false})).await;
        assert_eq!(lifted.is_ok(), is_own, "{lifted:?}");
    }

    let heir = tenant(&n1, "heir").await;
    let handover = json!({"tenant": "heir", "keep_access": true});
    let handed = set(&admin, "a", handover).await.unwrap();
    assert!(handed.protected && !handed.protected_by_tenant);
    let lifted = set(&heir, "a", json!({"protected": false})).await;
    assert_eq!(code(lifted), ErrorCode::Forbidden);
}

#[tokio::test(start_paused = true)]
async fn a_tenant_releases_and_forces_only_its_own_holds() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (admin, acme) = (n1.admin(), tenant(&n1, "acme").await);
    let disk = create(&acme, "a").await;
    let taken = snapshot(&acme, "a", "s").await;
    admin.set_hold(&taken, "legal", true).await.unwrap();
    acme.set_hold(&taken, "legal", true).await.unwrap();
    let held = acme.set_hold(&taken, "own", true).await.unwrap();
    assert_eq!(held.tenant_holds, ["own"]);

    let force = || DeleteOptions {
        force: true,
        ..DeleteOptions::default()
    };
    for refusal in [
        code(acme.set_hold(&taken, "legal", false).await),
        code(acme.delete_snapshot(&taken, true).await),
        code(acme.delete_disk_with(&disk, force()).await),
    ] {
        assert_eq!(refusal, ErrorCode::Forbidden);
    }
    let released = acme.set_hold(&taken, "own", false).await.unwrap();
    assert_eq!(released.holds, ["legal"]);

    admin.set_hold(&taken, "legal", false).await.unwrap();
    acme.set_hold(&taken, "own", true).await.unwrap();
    acme.delete_snapshot(&taken, true).await.unwrap();
    let last = snapshot(&acme, "a", "last").await;
    acme.set_hold(&last, "own", true).await.unwrap();
    acme.delete_disk_with(&disk, force()).await.unwrap();
}
