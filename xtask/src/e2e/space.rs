//! Space comes back after a discard of most of each MiB, as `fstrim` leaves it, with no client connected.

use std::path::Path;

use anyhow::Context as _;

use super::{qemu, step};
use crate::cluster::{DevStart, free_ports, wait_for};

const WRITTEN_MEBIBYTES: u64 = 16;
/// What stays of each MiB.
const KEPT_KIBIBYTES: u64 = 64;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let data = folder.join("data");
    let start = DevStart::new(&data, free_ports(1)?[0]);
    let mut dev = step("start hedgerow dev", || start.start())?;
    let url = dev.url.clone();
    let dead = 1024 - KEPT_KIBIBYTES;
    let each_mebibyte = |command: &dyn Fn(u64) -> String| -> Vec<String> {
        (0..WRITTEN_MEBIBYTES)
            .map(|at| command(at * 1024))
            .collect()
    };
    let run = |commands: &[Vec<String>]| {
        let commands: Vec<&str> = commands.iter().flatten().map(String::as_str).collect();
        qemu::io(&url, &commands)
    };
    step("write", || {
        run(&[each_mebibyte(&|at| format!("write -P 1 {at}k 1M"))])
    })?;
    let discard = |at| format!("discard {}k {dead}k", at + KEPT_KIBIBYTES);
    step("discard most of it", || run(&[each_mebibyte(&discard)]))?;
    // Otherwise the holder would compact the disk in the 2 s before it releases it.
    step("Ctrl-C, start", || {
        dev.interrupt()?;
        dev = start.start()?;
        Ok(())
    })?;
    let live = WRITTEN_MEBIBYTES * KEPT_KIBIBYTES * 1024;
    let stored = step("the garbage is freed while nobody is connected", || {
        let show = || dev.ask(&["disk", "show", "demo"]);
        wait_for(show, |shown| {
            let disk = &shown["disk"];
            let is_detached = disk["attached_to"].as_array()?.is_empty();
            disk["stored_bytes"]
                .as_u64()
                .filter(|stored| is_detached && *stored <= live)
        })
    })?;
    step("read it back", || {
        run(&[
            each_mebibyte(&|at| format!("read -P 1 {at}k {KEPT_KIBIBYTES}k")),
            each_mebibyte(&|at| format!("read -P 0 {}k {dead}k", at + KEPT_KIBIBYTES)),
        ])
    })?;
    dev.interrupt().context("Ctrl-C")?;
    Ok(format!(
        "{stored} bytes stored of {WRITTEN_MEBIBYTES} MiB written"
    ))
}
