//! [`HostFolder`]: the files with which a host uses tlshd, qemu and libnbd.
//!
//! Invariants: the key and the certificate match at every moment of a renewal, so a crash leaves a
//! folder that works; the key keeps its owner, mode and ACL, so the host's qemu can still read it.

use std::fs::{File, Permissions, set_permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use hedgerow_pki::{
    Certificate, MODE_PUBLIC, MODE_SECRET, PrivateKey, read_pem, replace_entry, replace_file,
};
use rustix::fs::{XattrFlags, getxattr, setxattr};

/// The names that qemu and libnbd look for, and tlshd's configuration.
const TLSHD: &str = "tlshd.conf";
const AUTHORITY: &str = "ca-cert.pem";
const KEY: &str = "client-key.pem";
const CERTIFICATE: &str = "client-cert.pem";
/// Where the manual puts the folder on a host.
pub(super) const FOLDER_ON_HOST: &str = "/etc/pki/hedgerow";
/// The extended attribute that holds what `setfacl` has granted.
const ACL: &str = "system.posix_acl_access";
/// Linux's limit for an extended attribute.
const ACL_BYTES_MAX: usize = 64 << 10;

/// A folder, which need not exist yet.
pub(super) struct HostFolder {
    path: PathBuf,
    /// Its certificate, if it has one that can be read.
    pub(super) certificate: Option<Certificate>,
    /// Its key and that certificate in PEM, if it has both.
    pair: Option<String>,
    /// Two renewals at once could leave the key of one with the certificate of the other.
    _lock: Option<File>,
}

/// One atomic change of a file.
enum Step {
    /// With the mode for a file that is new.
    Write(PathBuf, String, u32),
    /// Makes the first a symbolic link to the second.
    Link(PathBuf, PathBuf),
}

impl HostFolder {
    #[expect(clippy::disallowed_methods, reason = "it lies outside any pool")]
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let lock = File::open(path).ok();
        // Some network file systems cannot lock a folder.
        if let Some(Err(std::fs::TryLockError::WouldBlock)) = lock.as_ref().map(File::try_lock) {
            bail!("another command is writing {}", path.display());
        }
        let key = path.join(KEY);
        if File::open(&key).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied) {
            bail!(
                "{} cannot be read: run this as its owner, or as root",
                key.display()
            );
        }
        let certificate = read_pem(&path.join(CERTIFICATE));
        let certificate = certificate.and_then(|pem| Certificate::from_pem(&pem)).ok();
        let own = certificate.as_ref().map(Certificate::to_pem);
        let pair = read_pem(&key).ok().zip(own);
        Ok(Self {
            path: path.to_owned(),
            // An interrupted renewal has left the certificate in the key's file already.
            pair: pair.map(|(key, own)| key.replace(&own, "") + &own),
            certificate,
            _lock: lock,
        })
    }

    /// The name of one of the folder's files that exists.
    pub(super) fn existing_file(&self) -> Option<&'static str> {
        let mut names = [TLSHD, AUTHORITY, KEY, CERTIFICATE].into_iter();
        names.find(|name| self.path.join(name).exists())
    }

    /// Gives the folder `key` and its `certificate`, which `authority` has signed.
    pub(super) fn write(
        &self,
        key: &PrivateKey,
        certificate: &Certificate,
        authority: &Certificate,
    ) -> anyhow::Result<()> {
        let steps = self.steps(key, certificate, authority);
        steps.iter().try_for_each(Step::take)
    }

    fn steps(
        &self,
        key: &PrivateKey,
        certificate: &Certificate,
        authority: &Certificate,
    ) -> Vec<Step> {
        let mut steps = Vec::new();
        // An operator may have edited it.
        if !self.path.join(TLSHD).exists() {
            steps.push(Step::Write(self.file(TLSHD), tlshd_text(), MODE_PUBLIC));
        }
        let trusted = self.trusting(authority);
        steps.extend(trusted.map(|text| Step::Write(self.file(AUTHORITY), text, MODE_PUBLIC)));
        let (key_file, mut certificate_file) = (self.file(KEY), self.file(CERTIFICATE));
        if certificate_file == key_file {
            // A renewal was interrupted, and has left its link.
            certificate_file = self.path.join(CERTIFICATE);
        }
        let write_key = |text| Step::Write(key_file.clone(), text, MODE_SECRET);
        // No system call replaces two files. But each client picks its block from a PEM file, so for
        // a moment both names are one file that has both blocks, and that file is replaced.
        if let Some(former) = &self.pair {
            steps.push(write_key(former.clone()));
            steps.push(Step::Link(certificate_file.clone(), key_file.clone()));
        }
        steps.push(write_key(key.to_pem() + &certificate.to_pem()));
        steps.push(Step::Write(
            certificate_file,
            certificate.to_pem(),
            MODE_PUBLIC,
        ));
        steps.push(write_key(key.to_pem()));
        steps
    }

    /// Where the file `name` is, if it is an operator's symbolic link.
    fn file(&self, name: &str) -> PathBuf {
        let path = self.path.join(name);
        path.canonicalize().unwrap_or(path)
    }

    /// The new text of the folder's authorities, if `authority` is new to the folder. Those that an
    /// operator has added stay. The cluster's former authority goes, since its key may be exposed.
    fn trusting(&self, authority: &Certificate) -> Option<String> {
        let path = self.path.join(AUTHORITY);
        let has_signed = |one: &_| (self.certificate.iter()).any(|own| own.is_signed_by(one));
        let present = read_pem(&path).and_then(|pem| Certificate::all_from_pem(&pem));
        let mut all = present.unwrap_or_default();
        if path.exists() && (has_signed(authority) || all.contains(authority)) {
            return None;
        }
        all.retain(|one| !has_signed(one));
        all.push(authority.clone());
        Some(all.iter().map(Certificate::to_pem).collect())
    }
}

impl Step {
    fn take(&self) -> anyhow::Result<()> {
        match self {
            // The link of a renewal leads to the key, whose mode is not the certificate's.
            Self::Write(path, text, mode) if path.is_symlink() => {
                let set_mode = |new: &Path| set_permissions(new, Permissions::from_mode(*mode));
                Ok(replace_entry(path, text, set_mode)?)
            }
            Self::Write(path, text, _) if path.exists() => {
                Ok(replace_entry(path, text, |new| copy_access(path, new))?)
            }
            Self::Write(path, text, mode) => Ok(replace_file(path, text, *mode)?),
            Self::Link(path, target) => {
                link(path, target).with_context(|| path.display().to_string())
            }
        }
    }
}

/// Does nothing on a file system without symbolic links, where the files then differ for a moment.
fn link(path: &Path, target: &Path) -> io::Result<()> {
    let folder = path.parent().and_then(|it| it.canonicalize().ok());
    // Relative, so that a copy of the folder works too.
    let relative = folder.and_then(|folder| target.strip_prefix(folder).ok());
    let temporary = path.with_added_extension("link");
    std::fs::remove_file(&temporary).ok();
    match symlink(relative.unwrap_or(target), &temporary).map_err(|it| (it.kind(), it)) {
        Ok(()) => std::fs::rename(&temporary, path),
        Err((ErrorKind::Unsupported | ErrorKind::PermissionDenied, _)) => Ok(()),
        Err((_, error)) => Err(error),
    }
}

fn copy_access(from: &Path, to: &Path) -> io::Result<()> {
    let (former, new) = (from.metadata()?, to.metadata()?);
    if (former.uid(), former.gid()) != (new.uid(), new.gid()) {
        chown(to, Some(former.uid()), Some(former.gid()))?;
    }
    let mut acl = vec![0; ACL_BYTES_MAX];
    if let Ok(length) = getxattr(from, ACL, &mut acl[..]) {
        setxattr(to, ACL, &acl[..length], XattrFlags::empty())?;
    }
    set_permissions(to, former.permissions())
}

fn tlshd_text() -> String {
    format!(
        "[authenticate.client]\n\
         x509.truststore={FOLDER_ON_HOST}/{AUTHORITY}\n\
         x509.certificate={FOLDER_ON_HOST}/{CERTIFICATE}\n\
         x509.private_key={FOLDER_ON_HOST}/{KEY}\n"
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hedgerow_env::{HostCertificate, TenantId, WallTime};
    use hedgerow_pki::Authority;

    use super::*;

    const NOW: WallTime = WallTime(1 << 40);

    /// Takes the first `count` steps of a renewal. Returns whether those were all.
    fn renew(path: &Path, authority: &Authority, count: usize) -> bool {
        let (key, host) = (
            PrivateKey::generate().unwrap(),
            HostCertificate::new("web", TenantId(1)),
        );
        let period = (NOW, Duration::from_secs(9));
        let certificate = authority.issue_to_host(&host, &key.public_key(), 1, period);
        let folder = HostFolder::open(path).unwrap();
        let steps = folder.steps(&key, &certificate.unwrap(), authority.certificate());
        steps.iter().take(count).for_each(|it| it.take().unwrap());
        count >= steps.len()
    }

    fn certificates(path: &Path) -> Vec<Certificate> {
        Certificate::all_from_pem(&read_pem(path).unwrap()).unwrap()
    }

    #[track_caller]
    fn check_works(path: &Path) {
        let key = PrivateKey::from_pem(&read_pem(&path.join(KEY)).unwrap()).unwrap();
        let own = certificates(&path.join(CERTIFICATE));
        assert_eq!(own.len(), 1);
        assert_eq!(own[0].public_key, key.public_key());
        assert_eq!(path.join(KEY).metadata().unwrap().mode() & 0o777, 0o640);
    }

    #[test]
    fn a_renewal_that_is_interrupted_anywhere_leaves_a_key_with_its_certificate() {
        let temporary = tempfile::tempdir().unwrap();
        let (path, authority) = (
            &temporary.path().join("host"),
            Authority::generate(NOW).unwrap(),
        );
        renew(path, &authority, usize::MAX);
        set_permissions(path.join(KEY), Permissions::from_mode(0o640)).unwrap();
        for (first, second) in (0..=5).flat_map(|first| (0..=5).map(move |it| (first, it))) {
            for count in [first, second] {
                renew(path, &authority, count);
                check_works(path);
            }
            assert!(renew(path, &authority, 5));
            check_works(path);
            assert!(!read_pem(&path.join(KEY)).unwrap().contains("CERTIFICATE"));
            let own = path.join(CERTIFICATE).symlink_metadata().unwrap();
            assert!(own.is_file() && own.mode() & 0o777 == MODE_PUBLIC);
            assert_eq!(path.read_dir().unwrap().count(), 4);
        }
    }

    #[test]
    fn a_new_authority_replaces_the_former_one_and_keeps_the_operators() {
        let [former, own, new] = [(); 3].map(|()| Authority::generate(NOW).unwrap());
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().join("host");
        let trusted = folder.join(AUTHORITY);
        replace_file(&trusted, &own.certificate().to_pem(), MODE_PUBLIC).unwrap();
        for authority in [&former, &new] {
            renew(&folder, authority, usize::MAX);
            let wanted = [&own, authority].map(|it| it.certificate().clone());
            assert_eq!(certificates(&trusted), wanted);
        }
    }
}
