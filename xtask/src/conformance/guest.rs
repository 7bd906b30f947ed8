//! [`Guest`]: Linux under software emulation, which runs the lines that it gets on its console.
//!
//! Invariant: its disk is a throwaway copy, so every boot starts alike. Dropping it cuts its power.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;

use super::root::{self, Release};
use crate::e2e::step;
use crate::run::Background;

/// A guest that prints nothing for so long hangs.
const SILENCE_MAX: Duration = Duration::from_secs(600);

const MACHINE: &str = "-nodefaults -no-user-config -no-reboot -display none -serial stdio \
    -machine q35 -accel tcg -m 1024 -kernel vmlinuz -initrd initrd.img \
    -device virtio-rng-pci -device virtio-net-pci,netdev=lab,romfile=";
/// A busy host must not make the kernel distrust its clock.
const KERNEL: &str = "root=/dev/vda rw init=/sbin/guest-init console=ttyS0 quiet loglevel=3 \
    panic=-1 net.ifnames=0 mitigations=off nokaslr tsc=reliable no_timer_check";

pub(super) struct Guest(Background);

impl Guest {
    /// Boots with the tar file `payload` unpacked in `/job`, and its changed blocks in `folder`.
    pub(super) fn boot(
        (release, folder): (Release, &Path),
        payload: &Path,
        cpus: u8,
        tap: &str,
    ) -> anyhow::Result<Self> {
        let root = "file=root.img,if=virtio,format=raw,snapshot=on";
        let network = format!("tap,id=lab,ifname={tap},script=no,downscript=no");
        let cpus = cpus.to_string();
        let devices = ["-smp", &cpus, "-drive", root, "-netdev", &network].map(String::from);
        step("the guest boots", || {
            Self::start_in(release, folder, payload, &devices)?.booted()
        })
    }

    /// Starts the emulator. `devices` are its arguments for a root disk, the network `lab`, and more.
    pub(super) fn start(folder: &Path, payload: &Path, devices: &[String]) -> anyhow::Result<Self> {
        Self::start_in(Release::Debian13, folder, payload, devices)
    }

    fn start_in(
        release: Release,
        folder: &Path,
        payload: &Path,
        devices: &[String],
    ) -> anyhow::Result<Self> {
        let payload = quoted(payload);
        let mut command = root::emulator();
        command.current_dir(release.folder()).env("TMPDIR", folder);
        command.args(MACHINE.split_whitespace()).args(devices);
        command.args(["-append", KERNEL, "-drive"]);
        command.arg(format!("file={payload},if=virtio,format=raw,readonly=on"));
        Ok(Self(Background::start_talking("the guest", &mut command)?))
    }

    /// Waits until it takes lines.
    pub(super) fn booted(mut self) -> anyhow::Result<Self> {
        self.0.wait_line("guest: ready", SILENCE_MAX)?;
        Ok(self)
    }

    /// Runs a line of shell, and shows what it prints.
    pub(super) fn run(&mut self, line: &str) -> anyhow::Result<()> {
        step(line, || {
            self.0.say(line)?;
            loop {
                let printed = self.0.wait_line("", SILENCE_MAX)?;
                if let Some((_, status)) = printed.split_once("guest: exit ") {
                    ensure!(status == "0", "exit code {status}");
                    return Ok(());
                }
                eprintln!("           | {printed}");
            }
        })
    }
}

/// As the value of an option of qemu, which reads a doubled comma as part of it.
pub(super) fn quoted(path: &Path) -> String {
    path.display().to_string().replace(',', ",,")
}
