//! A secured cluster's ways back: from certificates that a wrong clock signed, and from the loss of
//! the first node's storage.

use anyhow::ensure;
use serde_json::Value;

use super::manual::{SERVERS, Servers};
use super::{NODE_CREDENTIAL, share_authority, wait_for_key};
use crate::cluster::{SHARED, wait_for};

/// Signs the node's certificate again with the key in `$AUTHORITY`, for three months of 2099.
pub(super) const POSTDATE: &str =
    "mkdir postdate; cd postdate; : > index; openssl rand -hex 8 > serial
printf '%s\\n' '[ca]' default_ca=own '[own]' database=index serial=serial new_certs_dir=. \
    default_md=sha256 policy=any copy_extensions=copy '[any]' commonName=supplied > ca.cnf
openssl x509 -x509toreq -in $NODE -key $NODE -copy_extensions copy -out request.pem
openssl ca -batch -notext -config ca.cnf -cert $AUTHORITY -keyfile $AUTHORITY -in request.pem \
    -startdate 20990101000000Z -enddate 20990401000000Z -out future.pem
{ openssl pkey -in $NODE; cat future.pem; openssl x509 -in $AUTHORITY; } > node.pem
cat node.pem > $NODE; cd ..";

pub(super) fn future_certificates(servers: &mut Servers) -> anyhow::Result<()> {
    wait_for_key(servers)?;
    let (authority, trusted) = (share_authority(servers)?, format!("{SHARED}/ca.pem"));
    servers.run(1, &format!("cp /etc/hedgerow/ca.pem {trusted}"))?;
    let verify = format!("openssl verify -CAfile '{trusted}' {NODE_CREDENTIAL}");
    for server in SERVERS {
        servers.stop(server)?;
        let files = format!("NODE={NODE_CREDENTIAL} AUTHORITY='{authority}'");
        servers.run(server, &format!("{files}\n{POSTDATE}"))?;
        servers.refused(server, &verify, "not yet valid")?;
    }
    servers.start_all(&SERVERS)?;
    for server in SERVERS {
        let verified = || servers.run(server, &verify).map(|_| Value::Null);
        wait_for(verified, |_| Some(()))?;
    }
    servers.wait_until_whole().map(drop)
}

pub(super) fn first_node_replaced(servers: &mut Servers) -> anyhow::Result<()> {
    let cluster = servers.ask("status")?["cluster"].clone();
    let start = "hedgerow node --config /etc/hedgerow/node.toml";
    let authority = "cp /var/lib/hedgerow/tls/authority.pem /etc/hedgerow/node.toml .";
    servers.run(1, authority)?;
    for is_total in [false, true] {
        servers.stop(1)?;
        // Each time with the configuration of `cluster init`, whose only seed is the node itself.
        servers.erase(1, is_total)?;
        servers.run(1, "cp node.toml /etc/hedgerow/")?;
        if !is_total {
            // It remembers the other nodes, and exchanges its certificate by itself.
            servers.start_all(&[1])?;
        } else {
            servers.refused(1, start, "`hedgerow cluster join`")?;
            let reissue = "hedgerow cluster reissue --config node.toml --authority authority.pem";
            servers.refused(1, reissue, "`hedgerow cluster join`")?;
            servers.follow("Rejoin with an empty first pool", 2)?;
        }
        let replaced = |status: &Value| {
            let mut nodes = status["nodes"].as_array()?.iter();
            let old = nodes.find(|node| node["replaced_by"].is_string())?;
            // Until then some group still counts the old node, and the next loss costs its quorum.
            (status["health"] == "ok").then_some(old["id"].as_str()?.to_owned())
        };
        let old = wait_for(|| servers.ask("status"), replaced)?;
        let remove = format!("cluster remove {old}");
        wait_for(|| servers.ask(&remove), |_| Some(()))?;
        let status = servers.wait_until_whole()?;
        ensure!(status["cluster"] == cluster, "a second cluster: {status}");
    }
    Ok(())
}
