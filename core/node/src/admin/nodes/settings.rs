//! Reads and changes the settings of the cluster.

use hedgerow_protocol::{AdminReply, RootCommand, RootOutcome, Settings, SettingsRow};

use super::Nodes;
use crate::admin::cluster::{GROUP_TIMEOUT, unexpected};
use crate::control::AdminError;

impl Nodes {
    /// Answers `ReportSettings`.
    pub(in crate::admin) async fn report_settings(&self) -> Result<AdminReply, AdminError> {
        let state = self.groups.cluster_view(GROUP_TIMEOUT).await?.state;
        Ok(AdminReply::Settings {
            row: state.settings.clone(),
            feature_level: self.groups.feature_level(GROUP_TIMEOUT).await?,
        })
    }

    /// Answers `SetSettings`.
    pub(in crate::admin) async fn set_settings(
        &self,
        revision: u64,
        settings: Settings,
    ) -> Result<AdminReply, AdminError> {
        settings.check().map_err(AdminError::invalid)?;
        settings.checked_tiers().map_err(AdminError::invalid)?;
        settings.checked_fill_limit().map_err(AdminError::invalid)?;
        if settings.trash_time() > hedgerow_protocol::TRASH_TIME_MAX {
            return Err(AdminError::invalid("trash-time must be at most 366 days"));
        }
        let feature_level = self
            .groups
            .cluster_view(GROUP_TIMEOUT)
            .await?
            .state
            .feature_level;
        let row = SettingsRow {
            revision: revision.saturating_add(1),
            settings: settings.clone(),
        };
        let command = RootCommand::SetSettings { revision, settings };
        match self.cluster.command(command).await? {
            RootOutcome::Done => Ok(AdminReply::Settings { row, feature_level }),
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }
}
