//! What `hedgerow dev` prints once it serves.
//!
//! Invariant: released lines keep their order, and released JSON keys their meaning.

use std::path::{Path, PathBuf};

use serde_json::json;

use super::{Credentials, DISK, Endpoints, default_directory, files, key_file, web};
use crate::client::shell_word;
use crate::disk::nvme::connect_command;

/// What a person, or a script, needs next. Scripts take the one `ready` URL to be iSCSI's.
pub(super) fn announcement(
    endpoints: &Endpoints,
    Credentials { token, key }: &Credentials,
    directory: &Path,
    in_json: bool,
) -> String {
    let url = &endpoints["iscsi"];
    let own = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("hedgerow"));
    let here = std::env::current_dir().ok();
    let own = as_typed(&own, here.as_deref()).display().to_string();
    let stop = std::process::id();
    if in_json {
        let line = json!({
            "schema_version": 1, "ready": [url], "program": own, "directory": directory, "pid": stop,
            "endpoints": endpoints, "token": token, "key_file": key_file(directory),
            "s3_access_key": key.id,
            "s3_secret_key": key.secret,
        });
        return line.to_string();
    }
    let own = shell_word(&own);
    let at = match default_directory() {
        Ok(default) if default == directory => String::new(),
        _ => format!(" --dir {}", shell_word(&directory.to_string_lossy())),
    };
    let objects = key.commands(endpoints);
    let nvme = endpoints.get("nvme").and_then(|url| connect_command(url));
    let nvme = nvme.map_or(String::new(), |connect| {
        format!("  NVMe/TCP     sudo modprobe nvme-tcp && sudo {connect}\n")
    });
    // NBD serves the disk unless its access rules demand a login or an initiator's name.
    let (nbd, trial) = match endpoints.get("nbd") {
        Some(nbd) => (
            format!("  also NBD     {nbd}\n"),
            format!("qemu-io -f raw -c 'write -P 0xab 0 1M' -c 'read -P 0xab 0 1M' {url}\n{nvme}"),
        ),
        None => (
            String::new(),
            format!("see who may connect: {own} disk show {DISK}{at}\n"),
        ),
    };
    let shares = files::commands(&endpoints["nfs"], &own, &at);
    let ui = web::login_link(&endpoints["api"], token);
    format!(
        "ready {url}\n{nbd}  web UI       {ui}\n  \
         list disks   {own} disk list{at}\n  status       {own} status{at}\n  \
         try it       {trial}{shares}\n{objects}\n  \
         stop         Ctrl-C, or kill {stop}"
    )
}

/// The shortest that can be typed to run `program` from the folder `here`: its path from there when
/// it is below, else the whole one. A shell looks up a bare name elsewhere, so that gets a `./`.
fn as_typed(program: &Path, here: Option<&Path>) -> PathBuf {
    let below = here.and_then(|here| program.strip_prefix(here).ok());
    match below {
        Some(below) if below.components().count() > 1 => below.to_path_buf(),
        Some(below) => Path::new(".").join(below),
        None => program.to_path_buf(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Key, endpoints};
    use super::*;

    #[test]
    fn a_program_below_the_current_folder_is_named_from_there() {
        let typed = |program: &str, here: &str| {
            let typed = as_typed(Path::new(program), Some(Path::new(here)));
            typed.display().to_string()
        };
        let program = "/home/you/hedgerow/target/release/hedgerow";
        assert_eq!(
            typed(program, "/home/you/hedgerow"),
            "target/release/hedgerow"
        );
        assert_eq!(
            typed(program, "/home/you/hedgerow/target/release"),
            "./hedgerow"
        );
        assert_eq!(typed(program, "/home/you/hedge"), program);
        assert_eq!(as_typed(Path::new(program), None), Path::new(program));
    }

    fn credentials(token: &str, id: &str, secret: &str) -> Credentials {
        let (id, secret) = (id.into(), secret.into());
        Credentials {
            token: token.into(),
            key: Key { id, secret },
        }
    }

    /// README's first screen shows what is printed here.
    #[test]
    fn the_readme_shows_what_is_printed() {
        let readme = include_str!("../../../README.md");
        let url = "iscsi://127.0.0.1:3260/iqn.2026-11.io.hedgerow:demo/0";
        let directory = default_directory().expect("tests have a home");
        let nvme = "nvme://127.0.0.1:4420/nqn.2026-11.io.hedgerow:demo:...";
        let urls = [url, "nbd://127.0.0.1:10809/demo", nvme].map(String::from);
        let mut endpoints = endpoints(&urls).unwrap();
        endpoints.insert("api", "http://127.0.0.1:7480".into());
        endpoints.insert("nfs", "nfs://127.0.0.1:2049".into());
        endpoints.insert("s3", "http://127.0.0.1:7900".into());
        endpoints.insert("swift", "http://127.0.0.1:7980".into());
        let told = announcement(
            &endpoints,
            &credentials("hrt_...", "...", "..."),
            &directory,
            false,
        );
        let own = as_typed(
            &std::env::current_exe().unwrap(),
            std::env::current_dir().ok().as_deref(),
        );
        let told = told
            .replace(&own.display().to_string(), "target/release/hedgerow")
            .replace(&std::process::id().to_string(), "21685");
        assert!(readme.contains(&told), "not in README.md:\n{told}");
        assert!(readme.contains("starting 3 nodes below /home/you/.local/share/hedgerow/dev"));
    }

    #[test]
    fn scripts_get_one_line_of_json() {
        let urls = ["iscsi://a:1/b/0", "nbd://a:2/b"].map(String::from);
        assert_eq!(endpoints(&urls[1..]), None);
        let told = announcement(
            &endpoints(&urls).unwrap(),
            &credentials("t", "i", "s"),
            Path::new("/data"),
            true,
        );
        let line: serde_json::Value = serde_json::from_str(&told).unwrap();
        assert_eq!(line["schema_version"], 1);
        assert_eq!(line["ready"], json!(["iscsi://a:1/b/0"]));
        assert_eq!(line["endpoints"], json!({"iscsi": urls[0], "nbd": urls[1]}));
        assert_eq!(line["directory"], "/data");
        assert_eq!(line["token"], "t");
        assert_eq!([&line["s3_access_key"], &line["s3_secret_key"]], ["i", "s"]);
        assert!(!told.contains('\n'));
    }

    #[test]
    fn a_restricted_disk_gets_no_commands_that_it_would_refuse() {
        let urls = ["iscsi://a:1/b/0", "nvme://a:2/b"].map(String::from);
        let mut endpoints = endpoints(&urls).unwrap();
        for service in ["nfs", "api", "s3", "swift"] {
            endpoints.insert(service, format!("{service}://a:1"));
        }
        let told = announcement(
            &endpoints,
            &credentials("t", "i", "s"),
            Path::new("/d"),
            false,
        );
        assert!(
            told.contains("disk show demo --dir /d\n  NFS share"),
            "{told}"
        );
        for command in ["NBD", "qemu-io", "nvme connect"] {
            assert!(!told.contains(command), "{told}");
        }
    }
}
