//! Bit rot in whole nodes: what can be repaired unit by unit, and how the rest is given up.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_admin::{AlertKind, Health};
use hedgerow_env::{BlobName, Scheme};
use hedgerow_net::{CallOptions, Message, ServiceId};
use hedgerow_ports::OperationTag;
use hedgerow_protocol::{
    DamagedBytes, DiskRecord, Erasure, HBlockRequest, LOG_INDEX, RootCommand, SERVICE_HBLOCK,
    encode,
};
use hedgerow_proxy::{IoError, VirtualDisk};

use super::cluster::{A_WHILE, Cluster, Machine};
use super::holders::{MIB, clone_of, disk_of, new_disk, snapshot};

const TAG: OperationTag = OperationTag(1);
const UNIT: u64 = 64 << 10;
/// Three rows of 2+1.
const UNITS: u64 = 6;

fn contents() -> Bytes {
    Bytes::from_iter(
        (0..=250)
            .cycle()
            .take(usize::try_from(UNITS * UNIT).unwrap()),
    )
}

/// Waits for a former holder's lease to end.
async fn attach(at: &Machine, name: &str) -> VirtualDisk {
    loop {
        match at.node.proxy().unwrap().attach(name).await {
            Ok(disk) => return disk,
            Err(_) => at.node.env().sleep(Duration::from_millis(200)).await,
        }
    }
}

/// Three nodes, and the disk `data` with one blob of [`contents`].
async fn with_blob(is_coded: bool) -> (Cluster, [Machine; 3], DiskRecord, VirtualDisk) {
    let (cluster, machines) = Cluster::of_three_large().await;
    let mut new = new_disk("data", 1);
    let scheme = Scheme::from_number(0x21).unwrap();
    (new.options).set_erasure(is_coded.then(|| Erasure::new(scheme, 1)));
    let record = disk_of(&machines[0], RootCommand::CreateDiskWithOptions(new)).await;
    let disk = attach(&machines[0], "data").await;
    disk.write(0, contents(), TAG).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    for machine in &machines {
        machine.node.stores()[0].flush().await.unwrap();
        assert_eq!(only_blob(machine).container.scheme().is_some(), is_coded);
    }
    (cluster, machines, record, disk)
}

fn only_blob(at: &Machine) -> BlobName {
    let names = at.node.stores()[0].blobs(None, 10);
    assert_eq!(names.len(), 1, "{names:?}");
    names[0]
}

/// Flips a byte in the middle of the unit `number` of the node's copy or fragment.
fn rot(at: &Machine, number: u64) {
    let (path, start) = at.node.stores()[0].payload_place(only_blob(at)).unwrap();
    at.disk.rot(&path, start + number * UNIT + UNIT / 2, 1);
}

async fn scrub(at: &Machine) {
    at.admin().start_scrub(None).await.unwrap();
    at.node.env().sleep(A_WHILE).await;
}

/// Whether each unit of the disk can be read. What is read must be right.
async fn readable(disk: &VirtualDisk) -> Vec<bool> {
    let mut found = Vec::new();
    for (number, expected) in (0..).zip(contents().chunks(usize::try_from(UNIT).unwrap())) {
        match disk.read(number * UNIT, UNIT).await {
            Ok(read) => assert_eq!(read, expected),
            Err(IoError::Damaged(_)) => {
                found.push(false);
                continue;
            }
            Err(error) => panic!("{error}"),
        }
        found.push(true);
    }
    found
}

async fn assert_repaired(machines: &[Machine]) {
    for machine in machines {
        let store = &machine.node.stores()[0];
        for name in store.blobs(None, 10) {
            store.verify_blob(name).await.unwrap();
        }
    }
    let status = machines[0].admin().status().await.unwrap();
    let disks = status.disk_health.iter().flatten();
    let unavailable: u64 = disks.map(|disk| disk.copies.unavailable_bytes).sum();
    assert_eq!((status.damaged, unavailable), (0, 0), "{:?}", status.alerts);
}

fn range(first_unit: u64, units: u64, is_lost: bool) -> DamagedBytes {
    DamagedBytes {
        offset: first_unit * UNIT,
        length: units * UNIT,
        is_lost,
    }
}

#[tokio::test(start_paused = true)]
async fn copies_that_are_all_damaged_are_read_and_repaired_unit_by_unit() {
    let (_cluster, machines, _, disk) = with_blob(false).await;
    for (number, machine) in (0..).zip(&machines) {
        rot(machine, number);
        rot(machine, (number + 1) % 3);
    }
    assert_eq!(disk.read(0, UNITS * UNIT).await.unwrap(), contents());
    scrub(&machines[0]).await;
    assert_repaired(&machines).await;
    assert_eq!(disk.read(0, UNITS * UNIT).await.unwrap(), contents());
}

#[tokio::test(start_paused = true)]
async fn fragments_that_are_all_damaged_are_repaired_row_by_row() {
    let (cluster, machines, _, disk) = with_blob(true).await;
    (0..)
        .zip(&machines)
        .for_each(|(row, machine)| rot(machine, row));
    scrub(&machines[0]).await;
    assert_repaired(&machines).await;
    let [_one, _two, three] = machines;
    cluster.kill(3, three);
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(disk.read(0, UNITS * UNIT).await.unwrap(), contents());
}

#[tokio::test(start_paused = true)]
async fn a_suspected_copy_is_checked_on_the_drive() {
    let (cluster, machines, ..) = with_blob(false).await;
    let (node, name) = (&machines[1].node, only_blob(&machines[1]));
    let store = node.stores()[0].id();
    let (path, start) = node.stores()[0].payload_place(name).unwrap();
    machines[1].disk.rot_beneath_cache(&path, start, 1);
    let peer = node.groups().directory().peer_of_store(store).unwrap();
    let message = Message::new(encode(&HBlockRequest::Suspect { store, name }), "");
    let (service, options) = (ServiceId(SERVICE_HBLOCK), CallOptions::within(A_WHILE));
    let suspecting = machines[0]
        .node
        .rpc()
        .call_with(&peer, service, message, options);
    suspecting.await.unwrap();
    // Too short for the periodic scrub to come round.
    cluster.env.sleep(Duration::from_millis(100)).await;
    machines[1].disk.drop_cache();
    assert_repaired(&machines).await;
}

#[tokio::test(start_paused = true)]
async fn a_unit_that_is_corrupt_in_every_copy_is_listed_and_given_up_alone() {
    let (cluster, machines, record, disk) = with_blob(false).await;
    let admin = machines[0].admin();
    clone_of(
        &machines[0],
        snapshot(&machines[0], &record, 1).await,
        "clone",
    )
    .await;
    machines.iter().for_each(|machine| rot(machine, 1));
    rot(&machines[2], 4);
    scrub(&machines[0]).await;
    admin.accept_loss(&[], drop).await.unwrap();
    for name in ["data", "data@s1", "clone"] {
        assert_eq!(
            admin.damaged_ranges(name).await.unwrap(),
            [range(1, 1, false)]
        );
    }
    assert_eq!(readable(&disk).await, [true, false, true, true, true, true]);

    let accepted = admin.accept_corruption(&[], drop).await.unwrap();
    assert_eq!(accepted.awaited, [""; 0]);
    cluster.env.sleep(A_WHILE).await;
    for name in ["data", "data@s1", "clone"] {
        assert_eq!(
            admin.damaged_ranges(name).await.unwrap(),
            [range(1, 1, true)]
        );
    }
    assert_repaired(&machines).await;
    assert_eq!(readable(&disk).await, [true, false, true, true, true, true]);
}

#[tokio::test(start_paused = true)]
async fn a_row_that_cannot_be_decoded_is_given_up_and_the_rest_is_coded_again() {
    let (cluster, machines, _, disk) = with_blob(true).await;
    let admin = machines[0].admin();
    machines.iter().for_each(|machine| rot(machine, 1));
    scrub(&machines[0]).await;
    assert_eq!(
        admin.damaged_ranges("data").await.unwrap(),
        [range(2, 2, false)]
    );
    admin.accept_corruption(&[], drop).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(
        admin.damaged_ranges("data").await.unwrap(),
        [range(2, 2, true)]
    );
    assert_repaired(&machines).await;
    let [_one, _two, three] = machines;
    cluster.kill(3, three);
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(
        readable(&disk).await,
        [true, true, false, false, true, true]
    );
}

#[tokio::test(start_paused = true)]
async fn overwriting_the_corrupt_units_heals_the_rest_of_their_blob() {
    for is_coded in [false, true] {
        let (cluster, machines, _, disk) = with_blob(is_coded).await;
        machines.iter().for_each(|machine| rot(machine, 0));
        scrub(&machines[0]).await;
        let corrupt = usize::try_from(UNIT).unwrap() << u8::from(is_coded);
        disk.write(0, contents().slice(..corrupt), TAG)
            .await
            .unwrap();
        cluster.env.sleep(A_WHILE * 3).await;
        assert_repaired(&machines).await;
        assert_eq!(disk.read(0, UNITS * UNIT).await.unwrap(), contents());
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_given_up_that_a_down_node_may_have() {
    let (cluster, [one, two, three], _, disk) = with_blob(false).await;
    let drive = cluster.kill(3, three);
    rot(&one, 2);
    rot(&two, 2);
    cluster.env.sleep(A_WHILE).await;
    scrub(&one).await;
    let admin = one.admin();
    assert_eq!(
        admin.damaged_ranges("data").await.unwrap(),
        [range(2, 1, false)]
    );
    let accepted = admin.accept_corruption(&[], drop).await.unwrap();
    assert_eq!(accepted.awaited, ["n3"]);
    let three = cluster.start(3, drive).await;
    cluster.env.sleep(A_WHILE * 2).await;
    assert_eq!(admin.damaged_ranges("data").await.unwrap(), []);
    assert_repaired(&[one, two, three]).await;
    assert_eq!(disk.read(0, UNITS * UNIT).await.unwrap(), contents());
}

/// The eighth block of `busy` fails and is listed, since the next record names it. A write heals it.
async fn check_only_the_lost_record_fails(at: &Machine) {
    let disk = attach(at, "busy").await;
    let mut bytes = Vec::new();
    for block in 0..10 {
        bytes.push(disk.read(block * 4096, 4096).await.map_or(0xff, |it| it[0]));
    }
    assert_eq!(bytes, [101, 102, 103, 104, 105, 106, 107, 0xff, 109, 110]);
    let lost = DamagedBytes {
        offset: 7 * 4096,
        length: 4096,
        is_lost: true,
    };
    assert_eq!(at.admin().damaged_ranges("busy").await.unwrap(), [lost]);
    let healing = disk.write(7 * 4096, vec![108; 4096].into(), TAG);
    healing.await.unwrap();
    at.node.env().sleep(A_WHILE * 2).await;
    assert_eq!(at.admin().damaged_ranges("busy").await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_log_record_is_listed_given_up_and_reported() {
    let mut cluster = Cluster::empty();
    cluster.write_log_bytes = Some(1 << 20);
    let (cluster, machines) = cluster.with_three().await;
    disk_of(
        &machines[0],
        RootCommand::CreateDiskWithOptions(new_disk("busy", 1)),
    )
    .await;
    let disk = attach(&machines[0], "busy").await;
    for byte in 101..=110 {
        let offset = u64::from(byte - 101) * 4096;
        disk.write(offset, vec![byte; 4096].into(), TAG)
            .await
            .unwrap();
        cluster.env.sleep(Duration::from_millis(20)).await;
    }
    let containers = machines[0].node.stores()[0].containers();
    assert!(containers.iter().any(|it| it.index == LOG_INDEX));
    let drives = Vec::from_iter(
        (1..)
            .zip(machines)
            .map(|(number, it)| cluster.kill(number, it)),
    );
    let mut machines = Vec::new();
    for (number, drive) in (1..).zip(drives) {
        for path in drive
            .paths("")
            .iter()
            .filter(|path| path.ends_with(".journal"))
        {
            let content = drive.content(path);
            if let Some(sector) = content.chunks(512).position(|it| it == [108; 512]) {
                drive.rot(path, sector as u64 * 512, 1);
            }
        }
        machines.push(cluster.try_start(number, drive).await.unwrap());
    }
    cluster.env.sleep(A_WHILE).await;
    // The scrub frees the damaged frames, from which the stores know the record's name.
    scrub(&machines[0]).await;
    let mut restarted = Vec::new();
    for (number, machine) in (1..).zip(machines) {
        restarted.push(cluster.restart(number, machine).await);
    }
    let machines = restarted;
    cluster.env.sleep(A_WHILE * 2).await;
    let admin = machines[1].admin();
    let whole = range(0, 4 * MIB / UNIT, false);
    assert_eq!(admin.damaged_ranges("busy").await.unwrap(), [whole]);

    assert_eq!(
        admin.accept_corruption(&[], drop).await.unwrap().logs,
        ["busy"]
    );
    cluster.env.sleep(A_WHILE * 2).await;
    check_only_the_lost_record_fails(&machines[1]).await;
    let status = admin.status().await.unwrap();
    let kinds = Vec::from_iter(status.alerts.iter().map(|alert| alert.kind));
    assert_eq!(
        (status.health, kinds),
        (Health::Ok, vec![AlertKind::WritesMissing])
    );

    assert!(admin.dismiss_missing_writes("busy").await.unwrap());
    assert_eq!(admin.status().await.unwrap().alerts, []);
}
