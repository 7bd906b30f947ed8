//! Named backup targets, and the tasks of the jobs that work on them.
//!
//! Does not: reach a target (`hedgerow-backup` does).

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    AdminReply, AdminRequest, BackupAction, BackupReply, BackupRequest, BackupTargetRecord,
    Extensions, S3Access, TaskPhase,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, ErrorCode, Task};

/// A place for backups that the cluster knows by name. Its secret key is never shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct BackupTarget {
    /// Its name.
    pub name: String,
    /// A directory of the nodes that serve the API, or `s3://BUCKET/PREFIX`.
    pub url: String,
    /// The S3 service; `None` for a directory, or for AWS.
    pub endpoint: Option<String>,
    /// The S3 region.
    pub region: Option<String>,
    /// The id of the S3 access key.
    pub access_key_id: Option<String>,
    /// When it was added (RFC 3339).
    pub created_at: String,
    /// A node has seen a repository there, so a list or a backup that finds none fails.
    pub has_repository: bool,
    /// Only in the answer that adds it: the nodes that have not checked it, or can only restore.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub warnings: Vec<String>,
}

impl BackupTarget {
    /// The tag of [`BackupTarget::has_repository`] in a record's extensions. Its value is empty.
    pub const HAS_REPOSITORY_TAG: u16 = 1;

    /// [`BackupTarget::has_repository`] of a record.
    #[must_use]
    pub fn expects_repository(record: &BackupTargetRecord) -> bool {
        record.extensions.get(Self::HAS_REPOSITORY_TAG).is_some()
    }
}

impl From<BackupTargetRecord> for BackupTarget {
    fn from(record: BackupTargetRecord) -> Self {
        let s3 = record.s3.as_ref();
        Self {
            has_repository: Self::expects_repository(&record),
            endpoint: s3.and_then(|s3| s3.endpoint.clone()),
            region: s3.map(|s3| s3.region.clone()),
            access_key_id: s3.map(|s3| s3.access_key_id.clone()),
            name: record.name,
            url: record.url,
            created_at: record.created.to_string(),
            warnings: Vec::new(),
        }
    }
}

fn unexpected(reply: BackupReply) -> AdminError {
    AdminError::unexpected(&AdminReply::Backup(Box::new(reply)))
}

impl AdminClient {
    async fn call_backup(&self, request: BackupRequest) -> Result<BackupReply, AdminError> {
        match self.call(AdminRequest::Backup(request)).await? {
            AdminReply::Backup(reply) => Ok(*reply),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    async fn one_target(&self, request: BackupRequest) -> Result<BackupTargetRecord, AdminError> {
        match self.call_backup(request).await? {
            BackupReply::Targets(mut targets) if targets.len() == 1 => Ok(targets.remove(0)),
            other => Err(unexpected(other)),
        }
    }

    async fn backup_task(&self, request: BackupRequest) -> Result<Task, AdminError> {
        match self.call_backup(request).await? {
            BackupReply::Task(task) => Ok((*task).into()),
            other => Err(unexpected(other)),
        }
    }

    /// The cluster's id, in hexadecimal. With a disk's id it names that disk for ever.
    ///
    /// # Errors
    /// No answer.
    pub async fn cluster_id(&self) -> Result<String, AdminError> {
        match self.call(AdminRequest::Status).await? {
            AdminReply::Status(view) if !view.cluster.is_empty() => Ok(view.cluster),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// The named targets, by name.
    ///
    /// # Errors
    /// `NeedsUpgrade`, `Forbidden`, or no answer.
    pub async fn backup_targets(&self) -> Result<Vec<BackupTarget>, AdminError> {
        match self.call_backup(BackupRequest::ListTargets).await? {
            BackupReply::Targets(targets) => Ok(targets.into_iter().map(Into::into).collect()),
            other => Err(unexpected(other)),
        }
    }

    /// The target of this name.
    ///
    /// # Errors
    /// `NotFound`, or as [`AdminClient::backup_targets`].
    pub async fn backup_target(&self, name: &str) -> Result<BackupTarget, AdminError> {
        let mut targets = self.backup_targets().await?.into_iter();
        let text = || format!("no backup target is called {name:?}");
        let found = targets.find(|target| target.name == name);
        found.ok_or_else(|| AdminError::new(ErrorCode::NotFound, text()))
    }

    /// Adds a target whose URL and settings the caller has checked. It is not contacted.
    ///
    /// # Errors
    /// `Exists`, `Invalid`, `NeedsUpgrade`, `Forbidden`, or no answer.
    pub async fn add_backup_target(
        &self,
        name: String,
        url: String,
        s3: Option<S3Access>,
        nonce: Option<u64>,
    ) -> Result<BackupTarget, AdminError> {
        let target = BackupTargetRecord {
            name,
            nonce: self.nonce_or_drawn(nonce),
            url,
            s3,
            created: WallTime(0),
            extensions: Extensions::default(),
        };
        let request = BackupRequest::AddTarget(Box::new(target));
        Ok(self.one_target(request).await?.into())
    }

    /// Has every proxy node try a target before it is added, and returns the warnings. One of them
    /// may create its repository.
    ///
    /// # Errors
    /// `Invalid` if some node cannot use it, `Forbidden`, or no answer.
    pub async fn check_backup_target(
        &self,
        name: String,
        url: String,
        s3: Option<S3Access>,
    ) -> Result<Vec<String>, AdminError> {
        let target = BackupTargetRecord {
            name,
            nonce: 0,
            url,
            s3,
            created: WallTime(0),
            extensions: Extensions::default(),
        };
        let request = BackupRequest::CheckTarget(Box::new(target));
        match self.call_backup(request).await? {
            BackupReply::Warnings(warnings) => Ok(warnings),
            other => Err(unexpected(other)),
        }
    }

    /// Forgets a target. Its backups stay where they are.
    ///
    /// # Errors
    /// `NotFound`, `Forbidden`, or no answer.
    pub async fn remove_backup_target(&self, name: &str) -> Result<(), AdminError> {
        let request = BackupRequest::RemoveTarget { name: name.into() };
        self.call_backup(request).await.map(drop)
    }

    /// A target with its secrets, for a node's own client.
    ///
    /// # Errors
    /// `NotFound`, `Forbidden` for any other client, or no answer.
    pub async fn open_backup_target(&self, name: &str) -> Result<BackupTargetRecord, AdminError> {
        let request = BackupRequest::OpenTarget { name: name.into() };
        self.one_target(request).await
    }

    /// Has a job authorized and audited, and returns its task. The caller must run it.
    ///
    /// # Errors
    /// `NotFound`, `Forbidden`, or no answer.
    pub async fn start_backup_task(
        &self,
        action: BackupAction,
        target: &str,
        parameters: Vec<(String, String)>,
        nonce: Option<u64>,
    ) -> Result<Task, AdminError> {
        let request = BackupRequest::Start {
            nonce: self.nonce_or_drawn(nonce),
            action,
            target: target.to_owned(),
            parameters,
        };
        self.backup_task(request).await
    }

    /// Records a job's progress or its end, for a node's own client. Returns the task as it is now.
    ///
    /// # Errors
    /// `NotFound`, `Forbidden` for any other client, or no answer.
    pub async fn report_backup_task(
        &self,
        task: &Task,
        phase: TaskPhase,
        (done, total): (u64, u64),
        message: String,
    ) -> Result<Task, AdminError> {
        let request = BackupRequest::Report {
            task: u64::from_str_radix(&task.id, 16).unwrap_or_default(),
            phase,
            done,
            total,
            message,
        };
        self.backup_task(request).await
    }
}
