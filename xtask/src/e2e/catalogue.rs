//! Every process test: what it shows, which files it covers, and what it needs.

use super::{
    Scenario, admin, aged, alerts, ansible, api, applications, backup, cache, chap, checks, closed,
    corruption, counter, dead_host, dev, doctor, drivers, drives, erasure, guards, install, kms,
    late_import, late_writes, lifecycle, loss, memory, metrics, mirror, nbd, nfs, nodes, nvme,
    old_store, overwrite, ownership, pair, paths, pools, pressure, process, proxmox, rack, rot, s3,
    scrub, secure, services, settings, snapshots, sole_holder, space, suites, swift, tenants,
    tiers, trash, ui, unsynced, volumes,
};
use crate::ci::Tool;
use crate::jepsen;

/// What every change has to pass. Long ones come first, so that the workers finish together.
pub(super) const USUAL: &[Scenario] = &[
    Scenario::new("runbooks", secure::runbooks::tell)
        .claims("the manual's commands for keys, backups, drives, upgrades and nodes work as written")
        .covers("xtask/src/e2e/secure/ xtask/src/cluster/server.rs tests/runbooks/ packaging/ \
             cli/src/pki/ docs/operations/install.md docs/operations/nodes.md \
             docs/operations/drives.md docs/operations/backup.md docs/operations/encryption.md \
             docs/operations/recovery.md docs/operations/upgrading.md"),
    Scenario::new("suites", suites::tell)
        .claims("the suites of iscsi-test-cu pass")
        .covers("xtask/src/e2e/suites.rs gateways/iscsi/ tests/iscsi-suites.toml core/ports/"),
    Scenario::new("nodes", nodes::tell)
        .claims("a copy goes on while a node of three is killed, and the node catches up")
        .covers("xtask/src/e2e/nodes.rs xtask/src/e2e/qemu.rs xtask/src/e2e/image.rs"),
    Scenario::new("jepsen-kills", |folder| jepsen::KILLS.tell(folder))
        .claims("blocks stay linearizable while processes die, stop and lose each other")
        .covers("xtask/src/jepsen/ jepsen/harness/ core/pages/src/raft core/pages/src/store/ \
             core/pages/src/log/ core/pages/src/repair/ core/pages/src/host/ core/proxy/src/log/"),
    Scenario::new("jepsen-clocks", |folder| jepsen::LIES.tell(folder))
        .claims("blocks stay linearizable while clocks jump and disks lose unsynced writes")
        .covers("xtask/src/jepsen/ core/env/ disk/src/journal/"),
    Scenario::new("drives", drives::tell)
        .claims("a node serves on while each of its drives, the first included, fails or hangs")
        .covers("xtask/src/e2e/drives.rs disk/src/os core/node/src/stores core/node/src/drive \
             cli/src/exit.rs cli/src/pool.rs"),
    Scenario::new("lifecycle", lifecycle::tell)
        .claims("every node is replaced, the cluster grows and shrinks, and no client sees an error")
        .covers("xtask/src/e2e/lifecycle.rs xtask/src/e2e/load.rs core/pages/ core/hblock/ \
             core/node/src/bootstrap/ core/node/src/marker/ core/node/src/watch/"),
    Scenario::new("mirror", mirror::tell)
        .claims("SQLite on ext4, a share and a bucket fail over to a second cluster and back, by the runbook")
        .covers("xtask/src/e2e/mirror/ xtask/src/cluster/ tests/mirror/ core/mirror/ \
             core/protocol/src/mirrors/ core/pages/src/root/mirrors/ core/node/src/admin/mirrors/ \
             core/node/src/mirroring/ core/node/src/admin/service/peer_endpoint.rs \
             core/node/src/admin/peers/ cli/src/mirror cli/src/peer net/src/tls \
             docs/operations/mirroring.md"),
    Scenario::new("pair-faults", pair::tell_faults)
        .claims("no client sees an error when a proxy hangs or is cut off, or every node restarts")
        .covers("xtask/src/e2e/pair/ core/node/src/pair/ core/proxy/src/proxy/ \
             core/pages/src/root/pairs").heavy(),
    Scenario::new("rack", rack::tell)
        .claims("nodes that are not root serve on while a cable, the network and a drive fail")
        .covers("xtask/src/e2e/rack.rs xtask/src/cluster/ disk/ net/"),
    Scenario::new("cinder", drivers::cinder)
        .claims("Cinder's scheduler and volume service manage volumes through the driver")
        .covers("xtask/src/e2e/drivers.rs integrations/cinder/ tests/cinder/").heavy(),
    Scenario::new("proxmox", proxmox::tell)
        .claims("the Proxmox VE plug-in manages volumes, also while a node hangs")
        .covers("xtask/src/e2e/proxmox.rs xtask/src/dist/proxmox.rs integrations/proxmox/ \
             tests/proxmox/")
        .installs("perl libio-socket-ssl-perl libjson-perl liburi-perl"),
    Scenario::new("secure", secure::tell_new)
        .claims("the manual's commands build a cluster with TLS, whose certificates renew")
        .covers("xtask/src/e2e/secure/ pki/ cli/src/pki/ net/ docs/operations/install.md \
             docs/operations/nodes.md packaging/hedgerow.service"),
    Scenario::new("disaster", secure::disaster::tell)
        .claims("a secured cluster loses two of three servers, and the runbook brings all of it back")
        .covers("xtask/src/e2e/secure/ cli/src/recover core/node/src/recover core/pages/src/recover \
             docs/operations/recovery.md"),
    Scenario::new("secure-running", secure::tell_running)
        .claims("the manual's commands secure a plaintext cluster node by node")
        .covers("xtask/src/e2e/secure/ cli/src/pki/ docs/operations/install.md cli/src/tls/ \
             cli/src/roll cli/src/config_file/exposure.rs"),
    Scenario::new("backup", backup::tell)
        .claims("full, incremental and resumed backups restore in a second cluster; damaged ones do not")
        .covers("xtask/src/e2e/backup/ backup/ cli/src/backup gateways/http/ \
             docs/format/backup.md").needs(Tool::SeaweedFs),
    Scenario::new("services", services::tell)
        .claims("deduplicated, compressed, encrypted data outlives its first writer, a node and a key")
        .covers("xtask/src/e2e/services.rs core/proxy/ core/pages/src/shard/"),
    Scenario::new("erasure", erasure::tell)
        .claims("a restic repository and an ext4 image with 4+2 outlive three of seven nodes")
        .covers("xtask/src/e2e/erasure/ core/erasure/ core/hblock/ core/proxy/src/write/ \
             core/pages/src/shard/coding core/pages/src/reconcile/ core/node/src/compaction"),
    Scenario::new("guards", guards::tell)
        .claims("each guard holds through clone, revert, restore and a new owner, in every protocol")
        .covers("xtask/src/e2e/guards.rs tests/guards/ core/node/src/admin/ core/node/src/gateways/ \
             core/namespace/src/grants/ backup/src/access tests/nvme/ core/iam/ \
             net/src/tls/hosts/ gateways/nvme/src/auth/ gateways/nfs/src/starttls.rs \
             tests/applications/webhook.py").heavy(),
    Scenario::new("settings", settings::tell)
        .claims("clone, revert, restore, mirror, rename and a new tenant treat each setting as documented")
        .covers("xtask/src/e2e/settings.rs tests/settings/ docs/operations/disk-settings.md \
             core/admin/src/setting_values backup/src/settings.rs core/node/src/admin/ \
             core/node/src/mirroring/ core/namespace/src/grants/"),
    Scenario::new("applications", applications::tell)
        .claims("temporary credentials confine pyiceberg; a webhook gets 10,000 events across kill -9")
        .covers("xtask/src/e2e/applications.rs tests/applications/ core/iam/ gateways/s3/src/sts/ \
             core/namespace/src/events/ core/namespace/src/held/ core/node/src/objects/ \
             core/node/src/admin/buckets/ gateways/http/src/webhook.rs").heavy(),
    Scenario::new("loss", loss::tell)
        .claims("scheduled backups outlive a node; what only it held is listed, given up and healed")
        .covers("xtask/src/e2e/loss.rs backup/ core/node/src/admin/damage"),
    Scenario::new("tiers", tiers::tell)
        .claims("a journal moves to flash and back, and containers follow their use")
        .covers("xtask/src/e2e/tiers.rs disk/ core/pages/src/reconcile/"),
    Scenario::new("swift", swift::tell)
        .claims("python-swiftclient works through two nodes, with access keys and with Keystone")
        .covers("xtask/src/e2e/swift.rs gateways/swift/ tests/swift/"),
    Scenario::new("jepsen-clones", |folder| jepsen::CLONES.tell(folder))
        .claims("clones and reverts of disks with random policies keep their contents")
        .covers("core/proxy/ core/pages/src/shard/history jepsen/"),
    Scenario::new("jepsen-snapshots", |folder| jepsen::SNAPSHOTS.tell(folder))
        .claims("snapshots of a disk in use are consistent cuts")
        .covers("core/pages/src/root/snapshots jepsen/clients/"),
    Scenario::new("jepsen-s3", |folder| jepsen::OBJECTS.tell(folder))
        .claims("objects stay linearizable while nodes restart")
        .covers("core/namespace/ gateways/s3/"),
    Scenario::new("jepsen-share", checks::share::tell)
        .claims("NFS locks and writes outlive a share's holder, and two holders of a lock are found")
        .covers("xtask/src/e2e/checks/share.rs jepsen/clients/src/shares/ jepsen/src/check/share.rs \
             gateways/nfs/ core/node/src/shares"),
    Scenario::new("tenants", tenants::tell)
        .claims("masking, dedicated proxies, CHAP for each disk and QoS limits hold for real clients")
        .covers("xtask/src/e2e/tenants.rs core/pages/src/root/tenancy core/node/src/gateways/"),
    Scenario::new("billing", s3::billing::tell)
        .claims("a tenant's limit holds over three nodes, and its usage is what fio and boto3 counted")
        .covers("xtask/src/e2e/s3/billing.rs tests/s3/billing.py core/proxy/src/qos/ \
             core/node/src/tenants/ core/pages/src/root/usage/"),
    Scenario::new("cache", cache::tell)
        .claims("a client cache is warm after kill -9; a damaged or missing one costs only speed")
        .covers("xtask/src/e2e/cache.rs core/proxy/src/cache/"),
    Scenario::new("dev", dev::tell)
        .claims("a disk of `hedgerow dev` holds a file system through kill -9 and Ctrl-C")
        .covers("xtask/src/e2e/dev.rs cli/src/dev"),
    Scenario::new("nbd", nbd::tell)
        .claims("NBD and iSCSI clients see the same disk, at once and after kill -9")
        .covers("xtask/src/e2e/nbd.rs gateways/nbd/ core/proxy/src/volumes/"),
    Scenario::new("nvme", nvme::tell)
        .claims("an NVMe/TCP host shares a disk with iSCSI and NBD, and changes paths after kill -9")
        .covers("xtask/src/e2e/nvme.rs tests/nvme/ gateways/nvme/ core/node/src/gateways/nvme \
             core/proxy/src/volumes/claim"),
    Scenario::new("nfs", nfs::tell)
        .claims("libnfs and qemu keep files in a share through kill -9, snapshots, a clone and a backup")
        .covers("xtask/src/e2e/nfs/ gateways/nfs/ core/namespace/src/files/ core/node/src/shares/ \
             core/node/src/holding/"),
    Scenario::new("closed", closed::tell)
        .claims("with no option set, only admitted hosts get in, and NFS trusts neither root nor any port")
        .covers("xtask/src/e2e/closed.rs core/node/src/admin/disks/ core/node/src/shares/ \
             core/pages/src/root/tenancy gateways/nfs/src/exports.rs gateways/nfs/src/forward.rs"),
    Scenario::new("admin", admin::tell)
        .claims("operators' commands show space and health, and guard against mistakes")
        .covers("xtask/src/e2e/admin.rs cli/ core/admin/ core/node/"),
    Scenario::new("api", api::tell)
        .claims("the REST API does what the manual says, and keeps to its OpenAPI document")
        .covers("xtask/src/e2e/api.rs api/src/ core/admin/ tests/api/").heavy(),
    Scenario::new("snapshots", snapshots::tell)
        .claims("a snapshot of busy ext4 is sound and never changes; clones outlive their parents")
        .covers("xtask/src/e2e/snapshots/ core/pages/src/root/snapshots core/pages/src/shard/history \
             core/proxy/src/attachment/ core/proxy/src/lease/ core/proxy/src/session/"),
    Scenario::new("s3", s3::tell)
        .claims("boto3, aws-cli and rclone work through every node, and wrong requests store nothing")
        .covers("xtask/src/e2e/s3/ gateways/s3/ gateways/http/ core/namespace/ tests/s3/").heavy(),
    Scenario::new("unsynced", unsynced::tell)
        .claims("what was acknowledged survives the loss of everything that was not synced")
        .covers("xtask/src/e2e/unsynced.rs xtask/src/e2e/power.rs xtask/src/e2e/loop_disk.rs disk/ \
             core/hblock/"),
    Scenario::new("old-store", old_store::tell)
        .claims("stores that the releases wrote open whole, and take writes once finalised")
        .covers("xtask/src/e2e/old_store.rs xtask/src/upgrade/ tests/fixtures/ core/protocol/ \
             core/env/ disk/ core/pages/"),
    Scenario::new("checks", checks::tell)
        .claims("`jepsen` judges a piped history, qemu-nbd and a running cluster, and sees lost writes")
        .covers("xtask/src/e2e/checks/ jepsen/ cli/src/jepsen"),
    Scenario::new("volumes", volumes::tell)
        .claims("the CSI controller and the Docker plugin are idempotent, and say why they fail")
        .covers("xtask/src/e2e/volumes.rs integrations/volumes/").needs(Tool::Grpcurl),
    Scenario::new("ui", ui::tell)
        .claims("a disk is created, watched under load and deleted in the web UI")
        .covers("xtask/src/e2e/ui.rs api/ui/ tests/ui/").needs(Tool::Node),
    Scenario::new("ui-secured", ui::tell_secured)
        .claims("users log in by OpenID Connect; alerts are mailed; a loss is accepted in the web UI")
        .covers("xtask/src/e2e/ui.rs api/ tests/ui/").needs(Tool::Node),
    Scenario::new("trash", trash::tell)
        .claims("ext4, a share and a bucket are deleted, undeleted after kill -9, and equal")
        .covers("xtask/src/e2e/trash.rs cli/src/trash core/pages/src/root/trash"),
    Scenario::new("doctor", doctor::tell)
        .claims("`doctor` and `support-bundle` work with every node, without a quorum, and with none")
        .covers("xtask/src/e2e/doctor.rs cli/src/doctor"),
    Scenario::new("ownership", ownership::tell)
        .claims("a node that may not open its first pool's files exits, and no other drive takes over")
        .covers("xtask/src/e2e/ownership.rs cli/src/doctor/ownership.rs core/node/src/stores/takeover.rs"),
    Scenario::new("paths", paths::tell)
        .claims("two portals report their states, and reservations outlive a restart")
        .covers("xtask/src/e2e/paths.rs gateways/iscsi/ tests/iscsi/"),
    Scenario::new("alerts", alerts::tell)
        .claims("a dead node and an expiring certificate reach status, the API and a webhook")
        .covers("xtask/src/e2e/alerts.rs api/src/ core/node/src/conditions/"),
    Scenario::new("kms", kms::tell)
        .claims("KMIP, a command and key files keep master keys; encrypted backups restore elsewhere")
        .covers("xtask/src/e2e/kms/ kms/ core/proxy/src/cipher/ tests/kmip/ \
             docs/operations/encryption.md"),
    Scenario::new("s3-failover", s3::failover::tell)
        .claims("restic backs a tree up while the bucket's holder is killed, and restores it equal")
        .covers("xtask/src/e2e/s3/ core/node/src/objects/ core/node/src/holding/ \
             core/namespace/src/held/"),
    Scenario::new("scrub", scrub::tell)
        .claims("a scrub finds and repairs a flipped byte and damaged metadata, and names a node that it could not check")
        .covers("xtask/src/e2e/scrub.rs core/hblock/ core/pages/src/repair/s \
             core/pages/src/store/"),
    Scenario::new("rot", rot::tell)
        .claims("bits flip beneath every drive of six nodes; after a scrub two are lost, and no data is")
        .covers("xtask/src/e2e/rot.rs xtask/src/cluster/drive.rs core/hblock/ core/erasure/ disk/"),
    Scenario::new("corruption", corruption::tell)
        .claims("data that is corrupt beyond repair makes its disks critical, and is listed and given up")
        .covers("xtask/src/e2e/corruption.rs core/hblock/ core/node/src/admin/ \
             core/node/src/mirroring/"),
    Scenario::new("memory", memory::tell)
        .claims("nodes with the least `memory` keep to it under fio, qemu and rclone at once")
        .covers("xtask/src/e2e/memory.rs core/env/ runtime/ net/ gateways/http/"),
    Scenario::new("pressure", pressure::tell)
        .claims("silent connections, a speed limit and bulk deletions hurt no other client of a small node")
        .covers("xtask/src/e2e/pressure.rs core/env/src/gate.rs core/env/src/client_memory/ \
             gateways/http/"),
    Scenario::new("overwrite", overwrite::tell)
        .claims("fio overwrites and verifies a cluster that is 80 % live, through snapshots and a crash")
        .covers("xtask/src/e2e/overwrite.rs disk/ core/proxy/src/write/ core/proxy/src/compaction/").heavy(),
    Scenario::new("pools", pools::tell)
        .claims("a node with twelve pools loses, regains, drains and adds one beside a verifying writer")
        .covers("xtask/src/e2e/pools.rs disk/ core/node/src/bootstrap/ core/node/src/marker/ \
             cli/src/pool"),
    Scenario::new("space", space::tell)
        .claims("mostly discarded data is freed while no client is connected")
        .covers("xtask/src/e2e/space.rs core/proxy/src/compact core/proxy/src/pacing/ core/node/src/compaction"),
    Scenario::new("late-import", late_import::tell)
        .claims("an image imported beside a partition survives kill -9, and no write of it lands late")
        .covers("xtask/src/e2e/late_import.rs cli/src/disk/import.rs core/admin/src/snapshots/ \
             core/node/src/admin/snapshots/ core/proxy/src/io/fill.rs"),
    Scenario::new("dead-host", dead_host::tell)
        .claims("a dead host's write that waited at a node never replaces its successor's data")
        .covers("xtask/src/e2e/dead_host.rs net/src/tcp core/proxy/src/volumes/device.rs \
             gateways/nfs/src/rpc.rs"),
    Scenario::new("late-writes", late_writes::tell)
        .claims("a write that its client gave up replaces nothing, and a cut-off node lets hosts go")
        .covers("xtask/src/e2e/late_writes.rs core/proxy/src/volumes/ \
             core/proxy/src/attachment/succession.rs gateways/iscsi/src/server"),
    Scenario::new("sole-holder", sole_holder::tell)
        .claims("a clustered disk is shared and taken back under fio, and outlives its sole holder")
        .covers("xtask/src/e2e/sole_holder.rs core/proxy/src/proxy/mode core/proxy/src/attachment/ \
             tests/iscsi/paths.py"),
    Scenario::new("process", process::tell)
        .claims("a node survives SIGHUP and a lack of descriptors, and refuses an empty pool")
        .covers("xtask/src/e2e/process.rs cli/ disk/src/descriptors.rs"),
    Scenario::new("metrics", metrics::tell)
        .claims("/metrics, top and why agree with a known load, and promtool accepts the page")
        .covers("xtask/src/e2e/metrics.rs xtask/src/e2e/monitoring.rs core/node/src/metrics/ \
             packaging/"),
    Scenario::new("chap", chap::tell)
        .claims("an initiator gets in with the secret, and with nothing else")
        .covers("xtask/src/e2e/chap.rs gateways/iscsi/ core/node/src/gateways/"),
];

/// What `cargo xtask ci --long` adds.
pub(super) const LONG: &[Scenario] = &[
    Scenario::new("aged", aged::tell)
        .claims("fio verifies an aged disk on pools that are 80 % full, through kill -9 and power cuts")
        .covers("xtask/src/e2e/aged.rs disk/ core/hblock/ core/proxy/src/compaction/").heavy(),
    Scenario::new("ansible", ansible::tell)
        .claims("the Ansible collection builds, extends and upgrades a cluster over SSH, and logs no secret")
        .covers("xtask/src/e2e/ansible.rs integrations/ansible/ tests/ansible/").heavy(),
    Scenario::new("erasure-deletions", erasure::space::delete_objects)
        .claims("nearly full pools free the space of every second small coded object")
        .covers("xtask/src/e2e/erasure/ core/pages/src/shard/coding core/proxy/src/compaction/").heavy(),
    Scenario::new("erasure-overwrites", erasure::space::overwrite_disk)
        .claims("a coded disk on nearly full pools is overwritten at random, and no write is refused")
        .covers("xtask/src/e2e/erasure/ core/pages/src/shard/coding core/proxy/src/compaction/").heavy(),
    Scenario::new("mirror-erasure", mirror::tell_coded)
        .claims("a mirror fails over to an erasure-coded standby on three nodes, and back")
        .covers("xtask/src/e2e/mirror/ core/node/src/admin/mirrors/ core/node/src/mirroring/"),
    Scenario::new("networks", secure::networks::tell)
        .claims("clients and replication use separate networks, and a whole cluster stops and starts")
        .covers("xtask/src/e2e/secure/ docs/operations/networks.md docs/operations/shutdown.md"),
    // `pair-faults` begins with the same steps.
    Scenario::new("pair", pair::tell)
        .claims("a virtual IP moves under iSCSI, NBD, NFS and S3 clients, by plan and after kill -9")
        .covers("xtask/src/e2e/pair/ core/node/src/pair/ xtask/src/cluster/"),
    Scenario::new("pair-routed", pair::tell_routed)
        .claims("a command moves a virtual IP behind a router, also when it is slow, fails or lands late")
        .covers("xtask/src/e2e/pair/ core/node/src/pair/ cli/src/route_command.rs"),
    Scenario::new("pair-ipv6", pair::tell_ipv6)
        .claims("a virtual IPv6 address moves under iSCSI, NBD and S3 clients")
        .covers("xtask/src/e2e/pair/"),
    Scenario::new("counter", counter::tell)
        .claims("libiscsi keeps a counter exact through two proxies, while every node is killed in turn")
        .covers("xtask/src/e2e/counter.rs core/proxy/src/lease/shared tests/iscsi/counter.py"),
    Scenario::new("install", install::tell)
        .claims("the programs of the tarball and of the Debian package work outside the checkout")
        .covers("xtask/src/e2e/install.rs xtask/src/dist/ xtask/src/release/ packaging/rpm/ \
             tests/packages/ packaging/container/")
        .installs("apt-utils binutils dpkg-dev gnupg man-db rpm"),
    Scenario::new("vsphere", drivers::vsphere)
        .claims("the plug-in is registered and datastores are added, in govmomi's simulator")
        .covers("integrations/vsphere/ tests/vsphere/")
        .installs("golang-go golang-github-vmware-govmomi-dev"),
    Scenario::new("checks-servers", checks::servers::tell)
        .claims("`jepsen run` finds tgt and SeaweedFS valid, and invalid once they lose writes")
        .covers("xtask/src/e2e/checks/servers.rs").needs(Tool::SeaweedFs).installs("tgt"),
    Scenario::new("checks-cluster", checks::cluster::tell)
        .claims("`jepsen run` strikes a running cluster with its operator's commands, and undoes them")
        .covers("xtask/src/e2e/checks/cluster.rs"),
];
