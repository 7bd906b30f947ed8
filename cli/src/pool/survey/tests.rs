//! Surveys of a machine that is a tree of files, with a script as its smartctl.

#![expect(
    clippy::disallowed_methods,
    reason = "the machine is made of real files"
)]

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use hedgerow_env::StoreId;
use hedgerow_protocol::PoolPart;
use hedgerow_protocol::SmartVerdict::{Failing, Passed, Unknown, Warning};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::smart::Reading;
use super::*;

struct Machine {
    root: PathBuf,
    surveyor: Surveyor,
    locations: Vec<PartLocation>,
    seconds: u64,
    began: WallTime,
    _temporary: TempDir,
}

impl Machine {
    /// Its system is on `sda`.
    fn new() -> Self {
        let temporary = tempfile::tempdir().unwrap();
        let root = temporary.path().canonicalize().unwrap();
        let machine = Self {
            surveyor: Self::start(&root),
            began: WallTime(root.metadata().unwrap().mtime().unsigned_abs() * 1000),
            locations: Vec::new(),
            seconds: 0,
            root,
            _temporary: temporary,
        };
        machine.drive("sda", "8:0", "SYSTEM");
        machine.unmount_pools();
        machine
    }

    fn start(root: &Path) -> Surveyor {
        Surveyor::new(root, root, &[root.join("smartctl").to_str().unwrap()])
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.root.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn device(&self, path: &str, number: &str, members: &[&str]) {
        self.write(&format!("sys/block/{path}/dev"), number);
        self.write(&format!("sys/block/{path}/size"), "2048\n");
        for member in members {
            self.write(&format!("sys/block/{path}/slaves/{member}"), "");
        }
    }

    fn drive(&self, name: &str, number: &str, serial: &str) {
        self.device(name, number, &[]);
        self.write(
            &format!("sys/block/{name}/device/vpd_pg80"),
            &format!("\0P\0L  {serial}\0"),
        );
        self.write(&format!("run/udev/data/b{number}"), "E:ID_FS_TYPE=\n");
    }

    fn unmount_pools(&self) {
        self.write("proc/self/mountinfo", "1 0 8:0 / / rw - ext4 /dev/root rw");
    }

    fn pool(&mut self, name: &str, number: &str, superblock: &str) {
        let point = self.root.join(name);
        fs::create_dir(&point).unwrap();
        let point = point.to_str().unwrap().replace(' ', "\\040");
        let mounts = read(&self.root.join("proc/self/mountinfo"));
        let mounts = format!("{mounts}\n2 1 {number} / {point} rw shared:1 - {superblock}");
        self.write("proc/self/mountinfo", &mounts);
        let (part, opening) = (PoolPart::new(name, "data"), Some((StoreId(1), 1)));
        self.locations.push(PartLocation::new(part, name, opening));
    }

    fn collect(&self, name: &str, serial: &str, passed: bool) {
        let output = json!({ "serial_number": serial, "smart_status": { "passed": passed } });
        self.write(
            &format!("run/hedgerow-smart/{name}.json"),
            &output.to_string(),
        );
    }

    /// Another process writes it: a file that this one has had open may be busy when it is run.
    fn install_smartctl(&self, script: &str) {
        self.write("script", &format!("#!/bin/sh\n{script}\n"));
        let mut install = std::process::Command::new("install");
        install.args(["script", "smartctl"]).current_dir(&self.root);
        assert!(install.status().unwrap().success());
    }

    fn survey(&mut self) -> Vec<DriveReport> {
        let now = Instant::default() + Duration::from_secs(self.seconds);
        let wall = WallTime(self.began.0 + 1000 * self.seconds);
        self.surveyor.survey(&self.locations, now, wall)
    }

    fn smart(&mut self) -> SmartReport {
        self.survey().remove(0).smart
    }

    #[track_caller]
    fn check(&mut self, expected: &[&str]) {
        let line = |drive: DriveReport| {
            let mut words = vec![
                drive.serial.unwrap_or(drive.device),
                format!("{:?}", drive.usage),
            ];
            words.extend(drive.parts.into_iter().map(|part| part.pool));
            words.extend(drive.contents);
            words.join(" ")
        };
        assert_eq!(
            Vec::from_iter(self.survey().into_iter().map(line)),
            expected
        );
    }
}

const SYSTEM: &str = "SYSTEM Other mounted at /";

#[test]
fn a_pool_is_traced_to_every_drive_below_its_file_system() {
    let mut machine = Machine::new();
    for (index, name) in ["b", "c", "d", "e", "f"].into_iter().enumerate() {
        machine.drive(&format!("sd{name}"), &format!("65:{index}"), name);
    }
    machine.device("sdb/sdb1", "8:17", &[]);
    machine.device("md0", "9:0", &["sdb1", "sdc"]);
    machine.device("dm-0", "253:0", &["md0"]);
    machine.pool("on lvm", "253:0", "xfs /dev/mapper/vg-lv rw");
    machine.device("dm-1", "253:1", &["sdd"]);
    machine.write("sys/block/dm-1/dm/name", "crypt\n");
    machine.write("sys/fs/btrfs/id/devices/dm-1", "");
    machine.write("sys/fs/btrfs/id/devices/sde", "");
    machine.pool("btrfs", "0:40", "btrfs /dev/mapper/crypt rw");
    machine.write(
        "run/udev/data/b65:4",
        "E:ID_FS_TYPE=zfs_member\nE:ID_FS_LABEL=tank",
    );
    machine.pool("zfs", "0:41", "zfs tank/pool rw");
    machine.pool("overlay", "0:42", "overlay overlay rw,upperdir=/upper");
    machine.pool("memory", "0:43", "tmpfs tmpfs rw");
    machine.device("loop0", "7:0", &[]);
    machine.pool("image", "7:0", "ext4 /dev/loop0 rw");
    machine.check(&[
        "SYSTEM Pool overlay",
        "b Pool on lvm",
        "c Pool on lvm",
        "d Pool btrfs",
        "e Pool btrfs",
        "f Pool zfs",
        "/dev/loop0 Pool image",
    ]);
}

#[test]
fn only_a_drive_that_is_known_to_be_blank_is_unused() {
    let mut machine = Machine::new();
    for (index, name) in ["b", "c", "d", "e", "f", "g", "h"].into_iter().enumerate() {
        machine.drive(&format!("sd{name}"), &format!("65:{index}"), name);
    }
    machine.device("sdc/sdc1", "8:33", &[]);
    machine.write("run/udev/data/b8:33", "E:ID_FS_TYPE=xfs");
    machine.write("proc/swaps", "Filename Type\n/dev/sdd partition");
    machine.write("sys/fs/ext4/sde", "");
    machine.device("md0", "9:0", &["sdf"]);
    machine.write("sys/block/sdg/device/vendor", "HEDGEROW\n");
    machine.write("run/udev/data/b65:6", "");
    machine.drive("sr0", "11:0", "optical");
    machine.drive("nvme0c0n1", "259:0", "path");
    machine.write("sys/block/nvme0c0n1/hidden", "1\n");
    machine.check(&[
        SYSTEM,
        "b Unused",
        "c Unmounted 1 partition, xfs",
        "d Other swap",
        "e Other mounted",
        "f Other part of md0",
        "g Other a Hedgerow disk",
        "h Unmounted contents unknown",
    ]);
}

#[test]
fn a_failed_pool_keeps_its_serial_number_when_another_drive_takes_the_name() {
    let mut machine = Machine::new();
    machine.drive("sdb", "8:16", "OLD");
    machine.pool("p", "8:16", "xfs /dev/sdb rw");
    machine.check(&["OLD Pool p", SYSTEM]);
    // The node notices a lost mount only seconds later.
    machine.unmount_pools();
    machine.check(&["OLD Pool p", SYSTEM]);
    machine.locations[0].opening = None;
    machine.check(&["OLD Pool p", SYSTEM]);
    machine.drive("sdb", "8:16", "NEW");
    machine.surveyor = Machine::start(&machine.root);
    machine.check(&["OLD Missing p", SYSTEM, "NEW Unused"]);
    machine.locations.clear();
    machine.check(&[SYSTEM, "NEW Unused"]);
}

#[test]
fn a_predicted_failure_outlasts_failed_readings_and_restarts_but_a_pass_expires() {
    let mut machine = Machine::new();
    machine.collect("sda", "SYSTEM", false);
    assert_eq!(machine.smart().verdict, Failing);
    machine.write("run/hedgerow-smart/sda.json", "");
    machine.surveyor = Machine::start(&machine.root);
    assert_eq!(machine.smart().verdict, Failing);
    machine.collect("sda", "SYSTEM", true);
    assert_eq!(machine.smart().verdict, Passed);
    machine.seconds = 3600;
    assert_eq!(machine.smart().verdict, Unknown);
    machine.collect("sda", "SYSTEM", false);
    assert_eq!(machine.smart().verdict, Failing);
    machine.drive("sda", "8:0", "REPLACEMENT");
    assert_eq!(machine.smart().verdict, Unknown);
}

#[test]
fn smartctl_may_be_missing_or_hang() {
    let mut machine = Machine::new();
    assert!(machine.smart().problem.unwrap().contains("not installed"));
    machine.install_smartctl(r#"echo '{"smart_status":{"passed":true}}'; exit 4"#);
    machine.seconds += 300;
    machine.survey();
    while machine.surveyor.smartctl.is_busy() {
        std::thread::sleep(Duration::from_millis(5));
        machine.survey();
    }
    machine.install_smartctl("exec sleep 600");
    machine.seconds += 300;
    assert_eq!(machine.smart().verdict, Passed);
    machine.seconds += 30;
    assert_eq!(
        machine.smart(),
        SmartReport::unknown("smartctl gave no answer in time")
    );
    assert!(!machine.surveyor.smartctl.is_busy());
}

#[test]
fn the_output_for_each_kind_of_drive_is_judged() {
    let ata = |when: &str, prefailure: bool, raw: &str| {
        let attribute = json!({
            "id": 5, "name": "Reallocated_Sector_Ct", "when_failed": when,
            "flags": { "prefailure": prefailure }, "raw": { "string": raw },
        });
        json!({
            "smart_status": { "passed": true }, "ata_smart_attributes": { "table": [attribute] },
        })
    };
    let failed = |kind: &str, why: Value| {
        json!({
            "smartctl": { "exit_status": 8 }, "smart_status": { "passed": false, kind: why },
        })
    };
    let nvme = |bits: u8| failed("nvme", json!({ "value": bits }));
    let scsi = |asc: u8| failed("scsi", json!({ "asc": asc, "ie_string": "its text" }));
    let said = |text: &str| json!({ "smartctl": { "messages": [{ "string": text }] } });
    for (output, verdict, reason) in [
        (ata("past", true, "0 (2000 0)"), Passed, ""),
        (ata("", true, "8"), Warning, "reallocated sectors: 8"),
        (ata("now", false, "0"), Warning, "threshold"),
        (ata("now", true, "900"), Failing, "threshold"),
        (nvme(2), Warning, "temperature"),
        (nvme(6), Failing, "reliability"),
        (nvme(64), Failing, "self-assessment"),
        (scsi(0x0b), Warning, "its text"),
        (scsi(0x5d), Failing, "its text"),
        (said("Device is in STANDBY mode"), Unknown, "standby"),
        (said("Device is in SLEEP mode"), Unknown, "does not answer"),
        (said("open: Permission denied"), Unknown, "needs root"),
        (json!({ "model_name": "RAID volume" }), Unknown, "no SMART"),
        (json!([1]), Unknown, "no SMART"),
    ] {
        let smart = Reading::parse(output.to_string().as_bytes(), WallTime(0)).smart;
        assert_eq!(smart.verdict, verdict, "{output}");
        let shown = smart.findings.or(smart.problem).unwrap_or_default();
        assert!(shown.contains(reason), "{output}: {shown}");
    }
    assert_eq!(Reading::parse(b"\xff{", WallTime(0)).smart.verdict, Unknown);
}

#[test]
fn defects_are_counted_under_each_vendors_name() {
    for (id, name, finding) in [
        (5, "Reallocate_NAND_Blk_Cnt", Some("reallocated sectors: 3")),
        (
            187,
            "Uncorrectable_Error_Cnt",
            Some("uncorrectable errors: 3"),
        ),
        (197, "Pending_Sector_Count", Some("pending sectors: 3")),
        (198, "Uncor_Read_Error_Ct", Some("unreadable sectors: 3")),
        (197, "Current_Pending_ECC_Cnt", None),
        (198, "Host_Reads_GiB", None),
        (9, "Power_On_Hours", None),
    ] {
        let attribute = json!({ "id": id, "name": name, "raw": { "string": "3" } });
        let output = json!({
            "smart_status": { "passed": true }, "ata_smart_attributes": { "table": [attribute] },
        });
        let smart = Reading::parse(output.to_string().as_bytes(), WallTime(0)).smart;
        assert_eq!(smart.findings.as_deref(), finding, "{name}");
        assert_eq!(smart.verdict, finding.map_or(Passed, |_| Warning), "{name}");
    }
}

#[test]
fn text_from_a_drive_is_one_short_line() {
    assert_eq!(clean(" a\r\nb\x1b[2J\u{202e}\0").unwrap(), "a b?[2J?");
    assert_eq!(clean(&"é".repeat(999)).unwrap().len(), TEXT_CHARS_MAX);
}

#[test]
fn the_packaged_script_asks_for_the_same_output() {
    assert!(include_str!("../../../../packaging/collect-smart").contains(smartctl::ARGUMENTS));
}
