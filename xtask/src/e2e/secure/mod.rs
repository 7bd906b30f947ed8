//! Secured clusters, built with the commands of the installation manual: a new one, and a
//! plaintext one that is secured while it runs.

pub(super) mod disaster;
mod manual;
pub(super) mod networks;
pub(super) mod pages;
mod rejoin;
pub(super) mod runbooks;
mod shutdown;

use std::path::Path;

use anyhow::ensure;
use serde_json::{Value, json};

use self::manual::{SERVERS, Servers};
use super::{qemu, step};
use crate::cluster::{SHARED, User, list, url_of, wait_for};

const JOIN: &str = "hedgerow cluster join --config /etc/hedgerow/node.toml";
const KEY_FILE: &str = "/etc/hedgerow/master.keys";
const NODE_CREDENTIAL: &str = "/var/lib/hedgerow/tls/node.pem";

fn on_servers(
    folder: &Path,
    scenario: &str,
    story: fn(&mut Servers) -> anyhow::Result<()>,
) -> anyhow::Result<String> {
    let mut servers = step("three servers get the package", || Servers::new(folder))?;
    story(&mut servers)?;
    servers.check_all_followed(scenario)?;
    Ok("3 nodes".into())
}

pub(super) fn tell_new(folder: &Path) -> anyhow::Result<String> {
    on_servers(folder, "secure", |servers| {
        step("the first node is set up", || {
            servers.follow("The first node", 2)
        })?;
        step("two nodes join, and every group gets three voters", || {
            servers.follow("Further nodes", 2)?;
            servers.follow("Further nodes", 3)?;
            all_require_tls(&servers.wait_until_whole()?)
        })?;
        let url = step("a disk is written", || {
            servers.follow("A first disk", 2)?;
            write_disk(servers)
        })?;
        step("curl trusts the API, which accepts the token", || {
            let printed = servers.follow("The web UI and the API", 2)?;
            ensure!(printed.contains(r#""name":"node-3""#), "{printed}");
            Ok(())
        })?;
        step("plaintext, strangers and used tokens are refused", || {
            refusals(servers)
        })?;
        step("a credential has its role until it is revoked", || {
            credentials(servers)
        })?;
        step(
            "a node that starts knows what was revoked meanwhile",
            || revocation_while_off(servers),
        )?;
        step(
            "certificates from the future are accepted and replaced",
            || rejoin::future_certificates(servers),
        )?;
        step(
            "the first node rejoins after losing its pool, or everything",
            || rejoin::first_node_replaced(servers),
        )?;
        step("a certificate renews without the first node", || {
            renewal(servers)
        })?;
        step("a removed node's certificate is refused", || {
            removal(servers)
        })?;
        step("the disk reads back", || {
            qemu::io(&url.replace("10.0.0.1:", "10.0.0.2:"), &["read -P 7 0 1M"])
        })
    })
}

pub(super) fn tell_running(folder: &Path) -> anyhow::Result<String> {
    on_servers(folder, "secure-running", |servers| {
        let url = step("a plaintext cluster has a disk", || {
            start_plaintext(servers)?;
            servers.follow("A first disk", 2)?;
            write_disk(servers)
        })?;
        step("a file without [tls] stops the start and the roll", || {
            missing_choice(servers)
        })?;
        let require = "hedgerow cluster secure --require --config /etc/hedgerow/node.toml";
        step("the first node makes the authority", || {
            servers.follow("Make the authority", 2)?;
            servers.wait_until_whole()?;
            servers.refused(1, require, "runs without TLS")?;
            let second = "hedgerow cluster secure --config /etc/hedgerow/node.toml";
            servers.refused(2, second, "the cluster has an authority")?;
            servers.refused(
                2,
                "hedgerow cluster join-token --connect 10.0.0.1:7100",
                "needs TLS",
            )
        })?;
        step("a credential falls back to plaintext only if asked", || {
            fallback(servers)
        })?;
        step("the others get certificates", || {
            for server in [2, 3] {
                servers.follow("Give the other nodes certificates", server)?;
                servers.wait_until_whole()?;
            }
            Ok(())
        })?;
        step(
            "each node requires TLS, and only then the root gets the key",
            || {
                for server in SERVERS {
                    ensure!(servers.ask("cluster authority")?["replicated"] == false);
                    servers.follow("Require TLS", server)?;
                    servers.wait_until_whole()?;
                }
                all_require_tls(&servers.ask("status")?)?;
                wait_for_key(servers)
            },
        )?;
        step("a node that lost its certificate gets another", || {
            recovery(servers)
        })?;
        step("the disk reads back", || {
            qemu::io(&url, &["read -P 7 0 1M"])
        })
    })
}

fn all_require_tls(status: &Value) -> anyhow::Result<()> {
    let mut nodes = status["nodes"].as_array().into_iter().flatten();
    ensure!(nodes.all(|node| node["tls"] == "required"), "{status}");
    Ok(())
}

fn wait_for_key(servers: &Servers) -> anyhow::Result<()> {
    let is_stored = |authority: &Value| (authority["replicated"] == true).then_some(());
    wait_for(|| servers.ask("cluster authority"), is_stored)
}

/// Admits the test to the manual's disk, writes to it, and returns its URL.
fn write_disk(servers: &Servers) -> anyhow::Result<String> {
    servers.ask("disk set db --allow-ip 10.0.0.0/24")?;
    let url = wait_for(|| servers.ask("disk list"), |list| url_of(list, "db"))?;
    qemu::io(&url, &["write -P 7 0 1M", "read -P 7 0 1M"])?;
    Ok(url)
}

fn refusals(servers: &Servers) -> anyhow::Result<()> {
    let status = "hedgerow status --connect 10.0.0.1:7100";
    servers.refused(2, status, "TLS")?;
    let other = "--listen 10.0.0.4 --name other --pool p:2GiB --data-directory other";
    let init = format!("hedgerow cluster init {other} --config foreign/node.toml");
    servers.run(2, &init)?;
    servers.refused(2, &init, "is not overwritten")?;
    servers.refused(
        2,
        &format!("{status} --credential foreign/credential.pem"),
        "authority",
    )?;
    servers.run(2, "rm -r other/tls")?;
    let join = format!(
        "hedgerow cluster join {} {other} --config other.toml",
        servers.token()
    );
    servers.refused(2, &join, "was used already, by \"node-3\"")?;
    node_that_never_starts(servers)
}

fn node_that_never_starts(servers: &Servers) -> anyhow::Result<()> {
    let created = servers.ask("cluster join-token")?;
    let text = |key: &str| created[key].as_str().unwrap_or_default();
    let site = "--listen 10.0.0.5 --name absent --pool q:2GiB --data-directory absent";
    let join = format!(
        "hedgerow cluster join {} {site} --config absent.toml",
        text("token")
    );
    servers.refused(1, &join.replace("10.0.0.5", "127.0.1.1"), "loopback")?;
    servers.run(1, &join)?;
    let list = "hedgerow disk list --credential absent/tls/node.pem";
    servers.run(1, list)?;
    servers.ask(&format!("cluster join-token --revoke {}", text("id")))?;
    servers.refused(1, list, "revoked")
}

fn credentials(servers: &Servers) -> anyhow::Result<()> {
    servers.ask("cluster credential create ann --role viewer")?;
    servers.ask("disk list --credential ann.pem")?;
    servers.refused(
        1,
        "hedgerow disk delete db --json --credential ann.pem",
        "forbidden",
    )?;
    let revoked = servers.ask("cluster credential revoke ann")?;
    ensure!(revoked["credentials"][0]["state"] == "revoked", "{revoked}");
    servers.refused(1, "hedgerow disk list --credential ann.pem", "revoked")?;
    let elsewhere = "hedgerow disk list --credential ann.pem --connect 10.0.0.3:7100";
    wait_for(
        || {
            servers
                .refused(1, elsewhere, "revoked")
                .map(|()| Value::Null)
        },
        |_| Some(()),
    )
}

fn revocation_while_off(servers: &mut Servers) -> anyhow::Result<()> {
    servers.ask("cluster credential create bob --role viewer")?;
    servers.stop(3)?;
    wait_for(
        || servers.ask("cluster credential revoke bob"),
        |_| Some(()),
    )?;
    servers.run_as(User::Root, 3, "systemctl start hedgerow")?;
    let knocking = "until hedgerow disk list --credential bob.pem --connect 10.0.0.3:7100 2>error
        do if grep revoked error; then exit 1; fi; done";
    servers.refused(1, knocking, "revoked")?;
    servers.wait_until_whole().map(drop)
}

fn renewal(servers: &mut Servers) -> anyhow::Result<()> {
    wait_for_key(servers)?;
    servers.run(2, "echo 'lifetime = \"30s\"' >> /etc/hedgerow/node.toml")?;
    servers.restart(2)?;
    servers.wait_until_whole()?;
    servers.stop(1)?;
    servers.run(1, "export HEDGEROW_CONNECT=10.0.0.2:7100")?;
    let expiry = |status: &Value| {
        let node = status["nodes"]
            .as_array()?
            .iter()
            .find(|node| node["name"] == "node-2")?;
        Some(node["certificate_expires"].as_str()?.to_owned())
    };
    let before = wait_for(|| servers.ask("status"), expiry)?;
    wait_for(
        || servers.ask("status"),
        |status| expiry(status).filter(|now| *now != before),
    )?;
    // The API serves the new certificate too: it ends within a minute, and is trusted.
    let served = "openssl s_client -connect 10.0.0.2:7480 -CAfile /etc/hedgerow/ca.pem \
        -verify_return_error </dev/null | openssl x509 -checkend 60";
    wait_for(
        || {
            servers
                .refused(1, served, "will expire")
                .map(|()| Value::Null)
        },
        |_| Some(()),
    )
}

fn removal(servers: &Servers) -> anyhow::Result<()> {
    let as_node = format!("hedgerow disk list --credential {NODE_CREDENTIAL}");
    servers.run(1, &as_node)?;
    wait_for(|| servers.ask("cluster remove node-1"), |_| Some(()))?;
    wait_for(
        || {
            servers
                .refused(1, &as_node, "removed")
                .map(|()| Value::Null)
        },
        |_| Some(()),
    )?;
    servers.refused(
        1,
        &format!("hedgerow cluster join-token | {JOIN} -"),
        "was removed",
    )?;
    servers.start_removed(1).map(drop)
}

/// With small journals, which each of the many restarts reads.
fn start_plaintext(servers: &mut Servers) -> anyhow::Result<()> {
    for server in SERVERS {
        let text = format!(
            "name = 'node-{server}'\n\
             data_directory = '/var/lib/hedgerow'\n\
             listen = '10.0.0.{server}:7100'\n\
             seeds = ['10.0.0.1:7100', '10.0.0.2:7100', '10.0.0.3:7100']\n\
             pool = [{{ directory = 'pool-0', capacity = '100GiB' }}]\n\
             iscsi.listen = '10.0.0.{server}:3260'\n\
             tls.mode = 'off'\n\
             test = {{ control = '/var/lib/hedgerow', small_stores = true }}\n"
        );
        servers.run(
            server,
            &format!("cat > /etc/hedgerow/node.toml <<END\n{text}END"),
        )?;
    }
    servers.start_all(&SERVERS)?;
    servers.run(1, "export HEDGEROW_CONNECT=10.0.0.1:7100")?;
    servers.wait_until_whole().map(drop)
}

/// The second node runs with a file as 1.0.0 accepted it, until the advice of `--plan` is followed.
fn missing_choice(servers: &Servers) -> anyhow::Result<()> {
    let named = || {
        let plan = servers.ask("cluster upgrade --plan")?;
        let steps = list(&plan, "steps").iter();
        let steps = steps.filter(|step| !step["file_change"].is_null());
        anyhow::Ok(Value::from_iter(steps.map(|it| it["node"]["name"].clone())))
    };
    let advice = "add the lines `[tls]` and `mode = \"off\"`";
    servers.run(2, "sed -i /^tls/d /etc/hedgerow/node.toml")?;
    servers.refused(2, "hedgerow node --config /etc/hedgerow/node.toml", advice)?;
    servers.refused(2, "hedgerow doctor", "its file has no [tls]")?;
    ensure!(named()? == json!(["node-2"]), "{}", named()?);
    let roll = "hedgerow cluster upgrade --roll --exec false";
    servers.refused(1, roll, &format!("node-2: {advice}"))?;
    let status = servers.ask("status")?;
    let is_untouched = |node: &Value| node["maintenance"] == false;
    ensure!(list(&status, "nodes").iter().all(is_untouched), "{status}");
    let add = r#"printf '[tls]\nmode = "off"\n' >> /etc/hedgerow/node.toml"#;
    servers.run(2, add)?;
    ensure!(named()? == json!([]), "{}", named()?);
    Ok(())
}

/// The first server has a credential at the default place, and the second node has no TLS yet.
fn fallback(servers: &Servers) -> anyhow::Result<()> {
    servers.refused(1, "hedgerow cluster upgrade --plan", "--allow-plaintext")?;
    for command in [
        "hedgerow disk list",
        "hedgerow cluster upgrade --plan --credential /etc/hedgerow/credential.pem",
        "mkdir -p bad/hedgerow; echo > bad/hedgerow/credential.pem
         XDG_CONFIG_HOME=$PWD/bad hedgerow disk list",
    ] {
        let command = format!("{command} --connect 10.0.0.2:7100");
        servers.refused(1, &command, "--allow-plaintext")?;
        servers.run(1, &format!("{command} --allow-plaintext"))?;
    }
    Ok(())
}

/// Copies the authority's key to where every server finds it, and returns that path.
fn share_authority(servers: &Servers) -> anyhow::Result<String> {
    let path = format!("{SHARED}/authority.pem");
    servers.run(1, &format!("cp /var/lib/hedgerow/tls/authority.pem {path}"))?;
    Ok(path)
}

/// With a join token, and with the authority's key file; and the guard against a step back.
fn recovery(servers: &mut Servers) -> anyhow::Result<()> {
    let has_marker = || {
        servers
            .run(3, "test -f /var/lib/hedgerow/tls/required")
            .map(|_| Value::Null)
    };
    wait_for(has_marker, |_| Some(()))?;
    servers.stop(3)?;
    let back = "sed s/required/permissive/ /etc/hedgerow/node.toml > back.toml
        hedgerow node --config back.toml";
    servers.refused(3, back, "must be \"required\"")?;
    let key = share_authority(servers)?;
    let reissue =
        format!("hedgerow cluster reissue --config /etc/hedgerow/node.toml --authority '{key}'");
    let token = servers.ask("cluster join-token --connect 10.0.0.2:7100")?["token"].to_string();
    for command in [reissue, format!("{JOIN} {token}")] {
        servers.run(3, &format!("rm {NODE_CREDENTIAL}; {command}"))?;
        servers.run(
            3,
            &format!("hedgerow disk list --connect 10.0.0.1:7100 --credential {NODE_CREDENTIAL}"),
        )?;
    }
    servers.restart(3)
}
