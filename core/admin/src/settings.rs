//! The settings of a cluster.
//!
//! Invariant: a change is made by compare-and-set, so it never undoes another operator's.

use hedgerow_protocol::{AdminReply, AdminRequest, Settings};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, ErrorCode};

/// How often a change is tried while other operators get in between.
const ATTEMPTS: u32 = 8;

/// The value of each setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct SettingValues {
    /// A node that has been down for so long is rebuilt elsewhere.
    pub rebuild_after_ms: u64,
    /// A rebuild, a drain or a change of policy fills a pool no further than this.
    pub rebuild_fill_limit_percent: u8,
    /// The limit on each node's background work; `None` for none.
    pub background_bytes_per_second: Option<u64>,
    /// Whether containers move to even out the pools.
    pub rebalance: bool,
    /// A shard with more live blobs than this is split; `None` for never.
    pub split_after_blobs: Option<u64>,
    /// The period over which the requests to a container of the residence `auto` are counted.
    pub tier_window_ms: u64,
    /// With this many in a window it moves to flash.
    pub tier_hot_requests: u64,
    /// After so long with less than an eighth of that it moves to HDD.
    pub tier_cold_after_ms: u64,
    /// Such containers fill a flash pool no further than this.
    pub tier_flash_limit_percent: u8,
    /// Whether an operator may delete or revert a bucket that has locked versions. `None` while
    /// it is unset, which refuses. Once it is `false` it stays so.
    pub lock_override: Option<bool>,
    /// Whether a new disk or share is closed unless its request says who may use it.
    pub new_disks_closed: bool,
    /// How long a deleted disk, share or bucket stays in the trash, from feature level 25 on.
    pub trash_time_ms: u64,
}

impl SettingValues {
    /// What `settings` mean in a cluster at `feature_level`.
    #[must_use]
    pub fn at_level(settings: &Settings, feature_level: u16) -> Self {
        let tiers = settings.tiers();
        Self {
            tier_window_ms: tiers.window_ms,
            tier_hot_requests: tiers.hot_requests,
            tier_cold_after_ms: tiers.cold_after_ms,
            tier_flash_limit_percent: tiers.flash_limit_percent,
            rebuild_after_ms: settings.rebuild_after_ms,
            rebuild_fill_limit_percent: settings.fill_limit_percent(),
            background_bytes_per_second: settings.background_bytes_per_second,
            rebalance: settings.rebalance,
            trash_time_ms: settings.trash_time_ms(),
            new_disks_closed: settings.closes_new_disks(feature_level),
            split_after_blobs: settings.split_after_blobs,
            lock_override: settings.chosen_lock_override(),
        }
    }
}

/// The settings of a cluster, and their defaults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct ClusterSettings {
    /// The values in force.
    pub settings: SettingValues,
    /// The values that hold unless somebody sets others.
    pub defaults: SettingValues,
    /// Counts the changes.
    pub revision: u64,
    /// The cluster's feature level.
    pub feature_level: u16,
    #[serde(skip)]
    stored: Settings,
    /// Its entity tag, for `If-Match`.
    pub etag: String,
}

impl ClusterSettings {
    /// The settings as the root has them.
    #[must_use]
    pub const fn stored(&self) -> &Settings {
        &self.stored
    }

    fn of(reply: AdminReply) -> Result<Self, AdminError> {
        match reply {
            AdminReply::Settings { row, feature_level } => Ok(Self {
                settings: SettingValues::at_level(&row.settings, feature_level),
                defaults: SettingValues::at_level(&Settings::default(), feature_level),
                etag: crate::etag::settings(&row.settings),
                revision: row.revision,
                feature_level,
                stored: row.settings,
            }),
            other => Err(AdminError::unexpected(&other)),
        }
    }
}

impl AdminClient {
    /// The settings of the cluster.
    ///
    /// # Errors
    /// No answer.
    pub async fn settings(&self) -> Result<ClusterSettings, AdminError> {
        ClusterSettings::of(self.call(AdminRequest::ReportSettings).await?)
    }

    /// Applies `change` to the present settings, and again to newer ones if they change meanwhile.
    ///
    /// # Errors
    /// [`ErrorCode::Invalid`] for a value beyond its limits, or no answer.
    pub async fn change_settings(
        &self,
        change: impl Fn(&mut Settings),
    ) -> Result<ClusterSettings, AdminError> {
        let mut attempt = 1;
        loop {
            let present = self.settings().await?;
            self.check_tags("a cluster setting", std::slice::from_ref(&present.etag))?;
            let (revision, mut settings) = (present.revision, present.stored);
            change(&mut settings);
            let request = AdminRequest::SetSettings { revision, settings };
            match self.call(request).await {
                Err(error) if error.code == ErrorCode::InUse && attempt < ATTEMPTS => attempt += 1,
                result => return ClusterSettings::of(result?),
            }
        }
    }
}
