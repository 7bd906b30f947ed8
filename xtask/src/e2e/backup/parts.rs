//! Parts of backups and of other services: a disk over NBD, a bucket from SeaweedFS, and images out.

use anyhow::ensure;

use super::s3::S3;
use super::{Operator, text};
use crate::cluster::{CONVERGE_TIMEOUT, START_TIMEOUT};
use crate::run::{Background, collected, limited};

/// qemu finds the contents of `db` in its newest backup, and cannot write there.
pub(super) fn serve(operator: &Operator) -> anyhow::Result<()> {
    let mut command = operator.command("backup serve repository db backup.sock");
    let mut server = Background::start("hedgerow backup serve", &mut command)?;
    server.wait_line("nbd+unix://", START_TIMEOUT)?;
    let url = "nbd+unix:///?socket=backup.sock";
    operator.compare(url)?;
    let mut write = limited(CONVERGE_TIMEOUT, "qemu-io");
    write.args(["-f", "raw", "-c", "write 0 512", url]);
    let written = collected(write.current_dir(&operator.folder))?;
    ensure!(!written.status.success(), "{}", written.text);
    server.kill()
}

/// Each format has the contents of `db`.
pub(super) fn export(operator: &Operator) -> anyhow::Result<()> {
    for format in ["qcow2", "vmdk", "vhdx"] {
        let file = format!("db.{format}");
        operator.ask(&format!("disk export db {file} --dir data"))?;
        operator.compare_as(format, &file)?;
    }
    Ok(())
}

/// A bucket with versions and a delete marker arrives in its order.
pub(super) fn import(operator: &Operator, s3: &mut S3) -> anyhow::Result<()> {
    s3.create_bucket("source")?;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    s3.request("PUT", "source?versioning=", versioning)?;
    for (method, body) in [("PUT", "1"), ("DELETE", ""), ("PUT", "333")] {
        s3.request(method, "source/a/b", body)?;
    }
    let line = format!(
        "bucket import s3://source moved --s3-endpoint {} --dir data",
        s3.http
    );
    for copied in [3, 0] {
        let report = operator.ask(&line)?;
        ensure!(report["import"]["versions"] == copied, "{report}");
    }
    let listed = operator.ask("bucket versions moved --dir data")?;
    let mut entries = Vec::new();
    for entry in listed["versions"].as_array().into_iter().flatten() {
        entries.push(format!("{} {}", text(&entry["key"])?, entry["size_bytes"]));
    }
    ensure!(
        entries == ["a/b 3", "a/b 0", "a/b 1", "probe 1"],
        "{listed}"
    );
    Ok(())
}
