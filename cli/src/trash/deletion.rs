//! [`DeleteFlags`]: what the deletions of a disk, a share and a bucket share.
//!
//! Invariant: a question promises the trash only if the cluster has one, and a reply only if the
//! cluster has made an entry.

use clap::Args;
use hedgerow_admin::{AdminError, DeleteOptions, Deleted, ErrorCode, USED_PERCENT_WARNING};
use hedgerow_protocol::LEVEL_SAFE_DEFAULTS;

use super::{undelete_command, whole_seconds};
use crate::client::Session;
use crate::render::printable;
use crate::{confirm, duration};

/// The flags of `delete`.
#[derive(Args, Debug, Clone, Copy)]
pub(crate) struct DeleteFlags {
    /// Delete it even if a host uses it, a snapshot is held, or it is a bucket that is not empty.
    /// For an operator this overrides object lock, if the cluster's setting lock-override is on
    #[arg(long)]
    pub(crate) force: bool,
    /// Destroy it now, instead of keeping it in the trash. That cannot be undone
    #[arg(long)]
    pub(crate) purge: bool,
    /// Do not ask for confirmation (only a terminal is asked)
    #[arg(long, short)]
    yes: bool,
}

impl DeleteFlags {
    pub(crate) fn asks(self) -> bool {
        !self.yes && confirm::is_interactive()
    }

    /// `revision` is that of the disk which a question has described.
    pub(crate) fn options(self, revision: Option<u64>) -> DeleteOptions {
        DeleteOptions {
            force: self.force,
            purge: self.purge,
            revision,
        }
    }

    /// The holds and locks that `--force` passes over.
    pub(crate) async fn warnings(self, session: &Session, name: &str) -> Vec<String> {
        if !self.force {
            return Vec::new();
        }
        let looking = session.client.deletion_warnings(name);
        session.wait("looking for holds and locks", looking).await
    }

    /// The question's first sentence. `subject` is such as `db (1 GiB) with its 2 snapshots`.
    pub(crate) async fn consequence(self, session: &Session, subject: &str) -> String {
        match self.purge {
            true => fate(subject, Some(0)),
            false => outcome(session, subject).await,
        }
    }

    /// Adds the command that forces the deletion to a refusal that `--force` lifts.
    pub(crate) fn explain(self, session: &Session, command: &str, error: AdminError) -> AdminError {
        if self.force || !matches!(error.code, ErrorCode::InUse | ErrorCode::Held) {
            return error;
        }
        let purge = if self.purge { " --purge" } else { "" };
        let forced = (session.options).command_line(&format!("{command} --force{purge}"));
        let message = format!("{}; to delete it anyway, run `{forced}`", error.message);
        AdminError::new(error.code, message)
    }

    /// Says on standard error whether, how and until when the deletion of `name` can be undone.
    pub(crate) fn print_notice(self, session: &Session, name: &str, deleted: &Deleted) {
        let notice = match &deleted.trash {
            Some(entry) if entry.expires_at == entry.deleted_at => {
                format!("{name} is purged within seconds, because trash-time is 0")
            }
            Some(entry) => format!(
                "{name} is in the trash until {}; to bring it back, run `{}`",
                whole_seconds(&entry.expires_at),
                session.options.command_line(&undelete_command(entry))
            ),
            // A warning says if the cluster has no trash.
            None if self.purge || deleted.disk.is_none() || !deleted.warnings.is_empty() => return,
            None => format!("{name} had no data of its own, so it is not kept in the trash"),
        };
        eprintln!("{}", printable(&notice));
    }
}

/// What an ordinary deletion does to `subject` in this cluster.
pub(crate) async fn outcome(session: &Session, subject: &str) -> String {
    let client = &session.client;
    let kept_ms = match session
        .wait("reading the settings", client.settings())
        .await
    {
        Ok(all) if all.feature_level >= LEVEL_SAFE_DEFAULTS => Some(all.settings.trash_time_ms),
        // A tenant may not read the settings.
        Err(_) if client.list_trash().await.is_ok() => None,
        _ => Some(0),
    };
    fate(subject, kept_ms)
}

/// `kept_ms` is `None` if the trash time is unknown.
fn fate(subject: &str, kept_ms: Option<u64>) -> String {
    match kept_ms {
        Some(0) => format!("This destroys {subject}, and cannot be undone."),
        Some(ms) => format!(
            "This moves {subject} to the trash, which keeps it for {}, or less if a pool is over \
             {USED_PERCENT_WARNING} % full.",
            duration::text(ms)
        ),
        None => format!("This moves {subject} to the trash, for the time that the cluster sets."),
    }
}
