//! What operations cost stays as `sim/costs.toml` has it (docs/cost.md).

use std::process::Command;

fn check(workloads: &[&str]) {
    let output = Command::new(env!("CARGO_BIN_EXE_hedgerow-sim"))
        .args(["measure", "cost"])
        .args(workloads)
        .args([
            "--check",
            concat!(env!("CARGO_MANIFEST_DIR"), "/costs.toml"),
        ])
        .output()
        .expect("the binary runs");
    let complaints = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{complaints}");
    assert_eq!(
        output.stdout.split(|it| *it == b'\n').count(),
        workloads.len() + 1
    );
}

#[test]
fn a_new_disk_costs_what_the_table_says() {
    check(&["lone-write", "small-write", "merged-write", "small-read"]);
    check(&["large-write", "large-read", "iscsi-read"]);
}

#[test]
fn an_old_disk_a_share_and_a_rebuild_cost_what_the_table_says() {
    check(&["aged-write", "aged-read", "create-file", "rebuild"]);
}

#[test]
fn a_disk_costs_the_same_beside_ten_times_as_many() {
    check(&["disks", "deleted-disks", "snapshots", "clones"]);
    check(&["tenants", "tokens", "keys"]);
}

#[test]
fn a_bucket_or_a_share_costs_the_same_beside_ten_times_as_many() {
    check(&["buckets", "objects", "deleted-objects"]);
    check(&["shares", "files", "deleted-files"]);
}
