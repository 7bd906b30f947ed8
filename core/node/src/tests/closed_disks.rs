//! Closed disks and shares, the changes that close them, and the defaults of exports.

use hedgerow_admin::{AdminClient, DiskDetails};
use hedgerow_ports::BlockCatalog as _;
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json};

use super::cluster::{Cluster, Machine};

fn form<T: DeserializeOwned>(json: Value) -> T {
    from_value(json).unwrap()
}

fn spec(name: &str, kind: &str, access: &Value) -> Value {
    json!({"name": name, "type": kind, "size_bytes": 64 << 20, "access": access})
}

async fn create(admin: &AdminClient, name: &str, kind: &str, access: Value) -> DiskDetails {
    let spec = form(spec(name, kind, &access));
    admin.provision_disk(spec, None).await.unwrap()
}

async fn change(admin: &AdminClient, name: &str, change: Value) -> DiskDetails {
    let seen = admin.show_disk(name).await.unwrap();
    admin.change_disk(&seen, form(change)).await.unwrap()
}

fn state(details: &DiskDetails) -> &'static str {
    match (details.closed, &details.access_notice) {
        (true, Some(notice)) if notice.message.starts_with("no host") => "closed",
        (false, Some(notice)) if notice.message.starts_with("every host") => "open",
        (false, None) => "restricted",
        other => panic!("{other:?}"),
    }
}

async fn is_mountable(machine: &Machine, name: &str) -> bool {
    let share = machine.node.shares().unwrap().find(name).await.unwrap();
    share.export_for([10, 0, 0, 1].into()).is_some()
}

#[tokio::test(start_paused = true)]
async fn by_default_no_new_disk_is_open_unless_its_request_says_so() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    assert_eq!(
        state(&create(&admin, "old", "block", json!({})).await),
        "open"
    );
    let closing = admin.change_settings(|settings| settings.set_closes_new_disks(None));
    assert!(closing.await.unwrap().settings.new_disks_closed);

    let everybody = |read_only| json!({"exports": [{"clients": "*", "read_only": read_only}]});
    for (name, kind, access, wanted) in [
        ("a", "block", json!({}), "closed"),
        ("b", "block", json!({"ip_ranges": []}), "closed"),
        ("c", "block", json!({"ip_ranges": ["any"]}), "open"),
        ("d", "block", json!({"ip_ranges": ["0.0.0.0/0"]}), "open"),
        ("e", "block", json!({"initiators": ["iqn.a"]}), "restricted"),
        ("f", "nfs", json!({}), "closed"),
        ("g", "nfs", everybody(false), "open"),
        ("h", "nfs", everybody(true), "restricted"),
    ] {
        let made = create(&admin, name, kind, access).await;
        assert_eq!(state(&made), wanted, "{name}");
    }
    let clone = async |json| admin.clone_disk("old", form(json), None).await.unwrap();
    assert_eq!(state(&clone(json!({"name": "copy"})).await), "closed");
    let opened = json!({"name": "open-copy", "access": {"initiators": ["any"]}});
    assert_eq!(state(&clone(opened).await), "open");
    let restoring = admin.create_incomplete_disk(form(spec("r", "block", &json!({}))), "restore");
    let restored = admin.complete_disk(&restoring.await.unwrap()).await;
    assert_eq!(state(&restored.unwrap()), "closed");
    assert_eq!(state(&admin.show_disk("old").await.unwrap()), "open");

    assert!(!is_mountable(&n2, "f").await);
    let limited = change(&admin, "f", json!({"qos": {"max_iops": 100}})).await;
    assert_eq!(state(&limited), "closed");
    let exported = json!({"access": {"exports": [{"clients": "10.0.0.0/8"}]}});
    assert_eq!(state(&change(&admin, "f", exported).await), "restricted");
    assert!(is_mountable(&n2, "f").await);

    let volumes = hedgerow_proxy::Volumes::new(n2.node.proxy().unwrap());
    volumes.start();
    let catalog = volumes.catalog(|_| true);
    assert!(catalog.open("a", "host").await.is_err());
    let opened = change(&admin, "a", json!({"access": {"ip_ranges": ["any"]}})).await;
    assert_eq!(state(&opened), "open");
    assert!(catalog.open("a", "host").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_loses_its_last_rule_is_closed_even_if_new_disks_are_open() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let emptied = create(&admin, "new", "block", json!({"ip_ranges": []})).await;
    assert_eq!(state(&emptied), "closed");
    let open = create(&admin, "db", "block", json!({})).await;
    assert_eq!(open.access.ip_ranges, ["any"]);
    create(&admin, "home", "nfs", json!({})).await;

    let chap = json!({"chap": {"user": "host", "secret": "a long secret"}});
    let ranges = json!({"ip_ranges": ["192.0.2.9"]});
    let exports = json!({"exports": [{"clients": "10.0.0.1"}]});
    let both = json!({"ip_ranges": ["10.0.0.0/8"], "exports": [{"clients": "10.0.0.1"}]});
    for (name, rule, removal, wanted) in [
        ("db", &ranges, json!({"ip_ranges": []}), "closed"),
        ("db", &ranges, json!({"ip_ranges": ["any"]}), "open"),
        ("db", &chap, json!({"chap": null}), "closed"),
        (
            "db",
            &json!({"require_tls": true}),
            json!({"require_tls": false}),
            "closed",
        ),
        ("home", &exports, json!({"exports": []}), "closed"),
        ("home", &both, json!({"exports": []}), "closed"),
    ] {
        let restricted = change(&admin, name, json!({"access": rule})).await;
        assert_eq!(state(&restricted), "restricted");
        let after = change(&admin, name, json!({"access": removal})).await;
        let warns = (after.warnings.iter()).any(|text| text.contains("has closed"));
        assert_eq!(
            (state(&after), warns),
            (wanted, wanted == "closed"),
            "{removal}"
        );
    }
    let limited = change(&admin, "home", json!({"qos": {"max_iops": 100}})).await;
    assert_eq!(
        (state(&limited), limited.access.ip_ranges.len()),
        ("closed", 1)
    );
    assert!(!is_mountable(&n2, "home").await);

    change(&admin, "db", json!({"access": chap})).await;
    let without_login = json!({"name": "copy", "access": {"chap": null}});
    let clone = admin.clone_disk("db", form(without_login), None).await;
    assert_eq!(state(&clone.unwrap()), "closed");
}

#[tokio::test(start_paused = true)]
async fn an_empty_list_beside_another_rule_is_refused() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let rules = json!({"ip_ranges": ["10.0.0.0/8"], "initiators": ["iqn.a"], "hosts": ["a"]});
    let seen = create(&admin, "db", "block", rules).await;
    for access in [
        json!({"ip_ranges": []}),
        json!({"initiators": []}),
        json!({"hosts": []}),
        json!({"ip_ranges": [], "initiators": ["any"]}),
        json!({"ip_ranges": ["10.0.0.0/8"], "initiators": []}),
    ] {
        let changing = admin.change_disk(&seen, form(json!({"access": access})));
        let error = changing.await.unwrap_err();
        assert!(error.to_string().contains("is empty"), "{access}: {error}");
    }
    assert_eq!(admin.show_disk("db").await.unwrap().access, seen.access);
    let export = json!({"clients": "*", "tls": "mutual", "hosts": []});
    assert!(from_value::<hedgerow_admin::Export>(export).is_err());
}

#[tokio::test(start_paused = true)]
async fn a_new_export_squashes_root_and_demands_a_privileged_port() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    // What the operator sees, and whether the gateway demands a privileged port of 10.0.0.1.
    let exports = async |details: DiskDetails| {
        let share = n2
            .node
            .shares()
            .unwrap()
            .find(&details.disk.name)
            .await
            .unwrap();
        let applied = share
            .exports
            .iter()
            .rfind(|it| it.covers([10, 0, 0, 1].into()));
        let shown = Vec::from_iter(details.access.exports.iter().map(ToString::to_string));
        (shown.join(" "), applied.unwrap().is_secure)
    };
    let listed = create(&admin, "home", "nfs", json!({"ip_ranges": ["10.0.0.0/8"]})).await;
    assert_eq!(exports(listed).await, ("*,rw,root-squash".into(), true));
    let host = "10.0.0.1/32";
    for (added, shown, is_secure) in [
        ("", "rw,root-squash", true),
        (",insecure", "rw,root-squash,insecure", false),
        (",ro", "ro,root-squash,insecure", false),
        (",secure,mtls", "rw,root-squash,mtls", false),
        (",tls", "rw,root-squash,tls", true),
    ] {
        let seen = admin.show_disk("home").await.unwrap();
        let export = format!("{host}{added}").parse().unwrap();
        let changed = admin.add_exports(&seen, vec![export]).await.unwrap();
        assert_eq!(
            exports(changed).await,
            (format!("{host},{shown}"), is_secure)
        );
    }
    let clone = admin.clone_disk("home", form(json!({"name": "copy"})), None);
    assert!(exports(clone.await.unwrap()).await.1);

    let insecure = json!({"exports": [{"clients": host, "insecure": true}]});
    change(&admin, "home", json!({"access": insecure})).await;
    let own = json!({"name": "own", "access": {"exports": [{"clients": host}]}});
    assert!(
        exports(admin.clone_disk("home", form(own), None).await.unwrap())
            .await
            .1
    );

    let as_in_dev = admin.change_settings(|settings| settings.set_new_exports_insecure(true));
    as_in_dev.await.unwrap();
    let open = create(&admin, "trial", "nfs", json!({})).await;
    assert_eq!(
        exports(open).await,
        ("*,rw,root-squash,insecure".into(), false)
    );
}
