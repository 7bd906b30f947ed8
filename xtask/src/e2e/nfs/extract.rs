//! Gets files out of a share's backup.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::ensure;

use super::{FILES, Host, IMAGE, connect};
use crate::e2e::qemu::same;
use crate::nfs::Call;

impl Host<'_> {
    pub(super) fn extract(&self) -> anyhow::Result<()> {
        let mut client = connect()?;
        let root = client.mount("restored")?;
        let folder = client.call(Call::lookup(&root, "vm"))?.found()?;
        let large = client.call(Call::lookup(&root, "large"))?.found()?;
        client.call(Call::link(&large, &folder, "twin"))?;
        client.call(Call::symlink(&folder, "out", "../../large"))?;
        let local = |name: &str| self.folder.join(name).display().to_string();
        let repository = local("repository");
        (self.dev).ask(&["backup", "create", "restored", &repository])?;
        let extract = |path: &str, into: &str| {
            let into = local(into);
            (self.dev).ask(&["backup", "extract", &repository, "restored", path, &into])
        };

        let listed = (self.dev).ask(&["backup", "files", &repository, "restored", "vm"])?;
        let entries = listed["entries"].as_array().into_iter().flatten();
        let mut paths = Vec::from_iter(entries.filter_map(|entry| entry["path"].as_str()));
        paths.sort_unstable();
        ensure!(paths == ["vm", IMAGE, "vm/out", "vm/twin"], "{listed}");

        let (name, _) = FILES[1];
        extract(name, "one")?;
        same(&self.folder.join(name), &self.folder.join("one").join(name))?;
        ensure!(std::fs::read_dir(self.folder.join("one"))?.count() == 1);
        ensure!(extract(name, "one").is_err(), "it used an existing folder");
        ensure!(extract("vm/out/x", "none").is_err(), "it followed a link");

        extract("", "all")?;
        let all = self.folder.join("all");
        for (name, _) in FILES {
            same(&self.folder.join(name), &all.join(name))?;
        }
        let inode = |name| std::fs::metadata(all.join(name)).map(|found| found.ino());
        ensure!(inode("large")? == inode("vm/twin")?);
        ensure!(std::fs::read_link(all.join("vm/out"))? == Path::new("../../large"));
        let image = format!("all/{IMAGE}");
        let compare = ["compare", "-f", "raw", "-F", "qcow2", "image.raw", &image];
        self.run("qemu-img", &compare).map(drop)
    }
}
