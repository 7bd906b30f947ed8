//! Exports that demand TLS.

use std::sync::Arc;

use hedgerow_env::{HostCertificate, HostSecurity, TenantId};

use super::BOTH;
use super::client::*;
use super::gateways::Gateways;
use crate::v4::pseudo_root;
use crate::v4::wire::{Opcode, Status};

fn host(name: &str, tenant: u32) -> HostSecurity {
    HostSecurity::Certified(Arc::new(HostCertificate::new(name, TenantId(tenant))))
}

/// A client that is called `a` whatever its `security`, at the node that does not hold the share.
async fn mount(nodes: &Gateways, security: HostSecurity) -> Client {
    let guide = nodes.mount(1, &format!("{security:?}")).await;
    let mut client = Client::new(&guide.server, "a");
    client.security = security;
    client.connect().await.unwrap();
    client.complete_reclaim().await;
    client
}

#[tokio::test(start_paused = true)]
async fn only_a_certificate_of_the_shares_tenant_sees_it_also_through_another_node() {
    let nodes = Gateways::new();
    nodes.world.shares.demand_tls(nodes.world.share, true);
    for security in [
        HostSecurity::Plaintext,
        HostSecurity::Encrypted,
        host("a", 1),
    ] {
        let mut client = mount(&nodes, security).await;
        assert!(
            client
                .list(pseudo_root::HANDLE, 4096)
                .await
                .unwrap()
                .is_empty()
        );
        client
            .check(&[put(&nodes.world.root)], Status::ACCESS)
            .await;
    }
    let mut client = mount(&nodes, host("a", 0)).await;
    assert_eq!(
        client.list(pseudo_root::HANDLE, 4096).await.unwrap(),
        ["home"]
    );
    let (file, open) = client.create(&nodes.world.root, "file", BOTH).await;
    client
        .check(&[put(&file), write(open, 0, b"data")], Status::OK)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_session_is_known_only_to_connections_with_its_certificate() {
    let nodes = Gateways::new();
    let mut owner = mount(&nodes, host("a", 0)).await;
    for security in [
        HostSecurity::Plaintext,
        HostSecurity::Encrypted,
        host("b", 0),
    ] {
        let mut other = mount(&nodes, security).await;
        assert_ne!(other.id, owner.id);
        (other.session, other.sequence) = (owner.session, owner.sequence);
        assert_eq!(other.again(&[]).await.status, Status::BADSESSION);
        let destroy = op(Opcode::DESTROY_SESSION, |it| it.fixed(&owner.session));
        assert_eq!(other.send(&[destroy]).await.status, Status::BADSESSION);
    }
    owner.check(&[], Status::OK).await;
}
