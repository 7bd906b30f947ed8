//! The key file and the command through [`KeyService`]. The end-to-end test `kms` has a KMIP server.

#![expect(clippy::disallowed_methods, reason = "the providers use real files")]

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Env, KeyError, KeyService};
use hedgerow_net::testing::MemoryNetwork;
use tempfile::TempDir;

use crate::{KeyCommand, KeyFile, Provider};

const SECRET: &[u8] = b"thirty-two bytes of a data key..";

/// A directory that is removed afterwards.
struct Rig {
    env: Env,
    directory: TempDir,
}

impl Rig {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let env = MemoryNetwork::new(1).env();
        Self { env, directory }
    }

    fn file(&self, name: &str) -> (KeyFile, Arc<dyn KeyService>) {
        let file = KeyFile::new(self.directory.path().join(name));
        assert!(file.create(&self.env).unwrap().is_some());
        (file.clone(), Provider::File(file).into_service(&self.env))
    }

    /// The script gets the operation as `$1`, and the key's name as `$2`.
    fn command(&self, script: &str) -> KeyCommand {
        KeyCommand {
            program: "sh".into(),
            arguments: ["-c", script, "sh"].map(String::from).into(),
            directory: self.directory.path().to_owned(),
        }
    }

    fn script(&self, script: &str) -> Arc<dyn KeyService> {
        Provider::Command(self.command(script)).into_service(&self.env)
    }
}

#[tokio::test]
async fn a_key_file_keeps_old_keys_and_a_copy_counts_at_once() {
    let rig = Rig::new();
    let ((file, service), (other_file, other)) = (rig.file("a"), rig.file("b"));
    let first = service.first_key().await.unwrap();
    let wrapped = service.wrap(&first, b"ring 1", SECRET).await.unwrap();
    let second = service.next_key(&first).await.unwrap();
    assert!(first.starts_with("v1-") && second.starts_with("v2-"));
    assert_eq!(file.create(&rig.env), Ok(None));
    assert_eq!(file.names().unwrap(), [first.clone(), second]);

    let unknown = other.unwrap(&first, b"ring 1", &wrapped).await;
    assert!(matches!(unknown, Err(KeyError::UnknownKey(text)) if text.contains(&first)));
    fs::copy(file.path(), other_file.path()).unwrap();
    let secret = other.unwrap(&first, b"ring 1", &wrapped).await.unwrap();
    assert_eq!(secret.expose(), SECRET);
}

#[tokio::test]
async fn another_context_or_any_change_is_a_wrong_key() {
    let rig = Rig::new();
    let (_, service) = rig.file("keys");
    let master = service.first_key().await.unwrap();
    let wrapped = service.wrap(&master, b"ring 1", SECRET).await.unwrap();
    let is_refused = async |context: &[u8], wrapped: &[u8]| {
        let result = service.unwrap(&master, context, wrapped).await;
        matches!(result, Err(KeyError::WrongKey(_)))
    };
    assert!(is_refused(b"ring 2", &wrapped).await);
    for index in 0..wrapped.len() {
        let mut changed = wrapped.clone();
        changed[index] ^= 1;
        assert!(
            is_refused(b"ring 1", &changed).await && is_refused(b"ring 1", &wrapped[..index]).await
        );
    }
}

#[tokio::test]
async fn a_key_file_is_closed_to_others_and_keeps_its_mode_and_comments() {
    let rig = Rig::new();
    let (file, _) = rig.file("keys");
    let (path, mode) = (file.path(), || {
        file.path().metadata().unwrap().mode() & 0o777
    });
    assert_eq!(mode(), 0o600);
    fs::set_permissions(path, Permissions::from_mode(0o644)).unwrap();
    assert!(file.names().unwrap_err().to_string().contains("chmod 600"));
    fs::set_permissions(path, Permissions::from_mode(0o640)).unwrap();
    fs::write(path, fs::read_to_string(path).unwrap() + "# no line feed").unwrap();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| file.append(&rig.env).unwrap());
        }
    });
    assert_eq!((file.names().unwrap().len(), mode()), (5, 0o640));
    assert!(
        fs::read_to_string(path)
            .unwrap()
            .contains("# no line feed\nv2-")
    );
}

#[tokio::test]
async fn a_command_that_authenticates_nothing_still_gives_no_garbage() {
    let rig = Rig::new();
    let service = rig.script(
        r"case $1:$2 in create:) echo key-1;; wrap:*) base64;; unwrap:key-1) base64 -d;;
          *) base64 -d | tr a-y b-z;; esac",
    );
    let master = service.first_key().await.unwrap();
    let wrapped = service.wrap(&master, b"ring 1", SECRET).await.unwrap();
    let secret = service.unwrap("key-1", b"ring 1", &wrapped).await.unwrap();
    assert_eq!(secret.expose(), SECRET);
    let wrong = service.unwrap("key-2", b"ring 1", &wrapped).await;
    assert!(matches!(wrong, Err(KeyError::WrongKey(_))));
    let same = service.next_key(&master).await.unwrap_err();
    assert!(same.to_string().contains("the current key"), "{same}");
}

#[tokio::test]
async fn each_failure_of_a_command_names_its_cause() {
    let rig = Rig::new();
    for (script, master, cause) in [
        (
            "echo sealed >&2; exit 1",
            "k",
            "unavailable: key command `sh wrap k` failed (exit status: 1): \"sealed\"",
        ),
        ("exit 65", "k", "wrong master key"),
        ("exit 66", "k", "lacks the master key"),
        ("true", "k", "printed nothing"),
        ("yes", "k", "more than 4096 bytes"),
        ("cat", "k", "without encrypting it"),
        ("base64", "--help", "begins with a letter"),
        ("base64", "a/../b", "begins with a letter"),
        ("base64", "a;b", "begins with a letter"),
    ] {
        let error = rig
            .script(script)
            .wrap(master, b"", SECRET)
            .await
            .unwrap_err();
        assert!(error.to_string().contains(cause), "{script}: {error}");
    }
}

#[tokio::test]
async fn a_command_that_is_late_is_killed_with_its_children() {
    let rig = Rig::new();
    let command = rig.command("sleep 600 & echo $! >pid; wait");
    let deadline = rig.env.now() + Duration::from_millis(500);
    let error = command.run(&rig.env, &[], &[], deadline).unwrap_err();
    assert!(
        error.to_string().contains("did not finish in time"),
        "{error}"
    );
    // On a very slow machine it is killed before it has a child.
    let pid = fs::read_to_string(rig.directory.path().join("pid")).unwrap_or_default();
    let is_asleep = || {
        let status = fs::read_to_string(format!("/proc/{}/stat", pid.trim().parse().unwrap_or(0)));
        status.is_ok_and(|status| status.contains("(sleep) S"))
    };
    assert!(!is_asleep());
}

#[tokio::test]
async fn a_key_file_is_installed_on_another_node_and_overwrites_none() {
    let rig = Rig::new();
    let (original, service) = rig.file("original");
    let text = async || service.key_file().await.unwrap().unwrap();
    let (first, copy) = (
        text().await,
        KeyFile::new(rig.directory.path().join("copy")),
    );
    for _ in 0..2 {
        assert_eq!(copy.install(first.expose()), Ok(Vec::new()));
    }
    let bytes = fs::read(copy.path()).unwrap();
    assert_eq!(bytes, fs::read(original.path()).unwrap());
    assert_eq!(copy.path().metadata().unwrap().mode() & 0o777, 0o600);

    let added = original.append(&rig.env).unwrap();
    assert_eq!(copy.install(text().await.expose()), Ok(vec![added]));
    assert_eq!(fs::read(copy.path()).unwrap(), bytes);
    assert_eq!(original.install(first.expose()), Ok(Vec::new()));

    let other = KeyFile::new(rig.directory.path().join("other"));
    assert!(other.install(b"no key").is_err() && !other.path().exists());
    assert!(rig.script("cat").key_file().await.unwrap().is_none());
}
