//! Carries the settings of a mirror's disks to their standbys, and names those that stay behind.
//!
//! Invariants: a setting is applied before it is recorded as applied; a setting that this cluster
//! refuses stops no round; while a guard stops a round, the standby gains no guard, so the command
//! that lifts it lets the round go on.

use futures_util::FutureExt as _;
use futures_util::future::{join_all, try_join_all};
use hedgerow_admin::{DiskSettings, StandbySettings};
use hedgerow_env::event;
use hedgerow_protocol::{
    DiskEdit, DiskSetting, MemberSettings, MemberShape, MirrorMember, MirrorRecord, MirrorRound,
    MirrorStep, RecordTable, RefusalKind, SettingOperation, TAG_MEMBER_SETTINGS,
    TAG_UNMIRRORED_GRANTS,
};

use super::Mirrors;
use crate::control::AdminError;

const TABLE: RecordTable = RecordTable::MEMBER_SETTINGS;

/// The part of a new standby's settings that `shape` decides.
pub(super) fn standby_edit(shape: &MemberShape) -> Result<DiskEdit, AdminError> {
    let sent = shape.settings().unwrap_or_default();
    (DiskSettings::from(&sent).standby_creation()).map_err(|it| AdminError::invalid(it.message))
}

impl Mirrors {
    async fn stored_settings(
        &self,
        mirror: &MirrorRecord,
        member: &MirrorMember,
    ) -> Result<Option<MemberSettings>, AdminError> {
        let key = MemberSettings::key(mirror.id, member.disk);
        Ok(self.cluster.record(TABLE, &key).await?.0)
    }

    async fn member_settings(&self, member: &MirrorMember) -> Result<DiskSettings, AdminError> {
        self.lookup
            .settings_of(&self.lookup.entry(member.disk).await?)
            .await
    }

    /// Adds the member's present settings to the shape that the peer has asked for.
    pub(super) async fn send_settings(
        &self,
        mirror: &MirrorRecord,
        member: &MirrorMember,
        shape: &mut MemberShape,
    ) -> Result<(), AdminError> {
        let own = self.member_settings(member).await?;
        let stored = self.stored_settings(mirror, member).await?;
        let mut sent = MemberSettings {
            epoch: mirror.epoch,
            values: own.member_values(),
            applied: stored.unwrap_or_default().applied,
            ..MemberSettings::default()
        };
        let entry = self.lookup.entry(member.disk).await?;
        let grants = self.guards.unmirrored_grants(&entry).await?.join("\n");
        if !grants.is_empty() {
            (sent.extensions).set(TAG_UNMIRRORED_GRANTS, grants.into_bytes());
        }
        if !shape.set_settings(&sent) {
            sent.values = own.kept_by(SettingOperation::Mirror).member_values();
            shape.set_settings(&sent);
        }
        Ok(())
    }

    /// Proposes `BeginRound`, and then gives the standbys the settings in `shapes`. In this order a
    /// disk that was shrunk and then protected does not stop its round.
    pub(super) async fn begin_round(
        &self,
        mirror: &MirrorRecord,
        (run, round): (u64, MirrorRound),
        mut shapes: Vec<MemberShape>,
    ) -> Result<(), AdminError> {
        let sent = Vec::from_iter(shapes.iter().map(MemberShape::settings));
        for shape in &mut shapes {
            shape.extensions.remove(TAG_MEMBER_SETTINGS);
        }
        let step = MirrorStep::BeginRound { run, round, shapes };
        let begun = self.mirror_step(mirror, None, step).await;
        let is_stopped = match begun {
            Ok(()) => false,
            Err(AdminError::Refused(RefusalKind::PROTECTED, _)) => true,
            Err(_) => return begun,
        };
        let mut following = Vec::new();
        for (member, sent) in mirror.members.iter().zip(sent) {
            following.extend(
                sent.map(|it| self.follow_settings(mirror, member, it, is_stopped).boxed()),
            );
        }
        if try_join_all(following).await?.contains(&true) && is_stopped {
            let text = "the primary may have lifted the guard".into();
            return Err(AdminError::Refused(RefusalKind::CHANGED, text));
        }
        begun
    }

    /// Applies what has changed at the primary. Returns whether the standby has changed.
    async fn follow_settings(
        &self,
        mirror: &MirrorRecord,
        member: &MirrorMember,
        sent: MemberSettings,
        is_stopped: bool,
    ) -> Result<bool, AdminError> {
        let stored = self.stored_settings(mirror, member).await?;
        let mut settings = StandbySettings::new(stored.as_ref(), sent);
        // The operator may have lifted a guard for the resync, or is about to for this round.
        if is_stopped || mirror.contents.is_resyncing && mirror.round.is_none() {
            settings.mark_stale();
        }
        let mut has_changed = false;
        for row in settings.changed(is_stopped) {
            match self.apply_setting(member, &settings, row).await {
                Ok(is_changed) => {
                    has_changed |= is_changed;
                    settings.note_applied(row);
                }
                // The next round tries again, and a promotion names the setting.
                Err(AdminError::Refused(kind, cause))
                    if matches!(
                        kind.general(),
                        RefusalKind::QUOTA_EXCEEDED
                            | RefusalKind::INVALID
                            | RefusalKind::NEEDS_UPGRADE
                    ) =>
                {
                    let (name, key) = (&member.name, row.key);
                    let text = format!("the standby {name} keeps its setting {key}: {cause:?}");
                    event!(self.env, Warn, "node", "{text}");
                }
                Err(error) => return Err(error),
            }
        }
        let record = Some(settings.into_record());
        if record != stored {
            let key = MemberSettings::key(mirror.id, member.disk);
            self.cluster
                .update_record(TABLE, &key, |_| Ok(record.clone()))
                .await?;
        }
        Ok(has_changed)
    }

    async fn apply_setting(
        &self,
        member: &MirrorMember,
        settings: &StandbySettings,
        row: &DiskSetting,
    ) -> Result<bool, AdminError> {
        let entry = self.lookup.entry(member.disk).await?;
        if entry.options.standby().is_none() {
            let text = "the round was ended".into();
            return Err(AdminError::Refused(RefusalKind::CHANGED, text));
        }
        let edit = settings.edit(row, &DiskSettings::from(&entry));
        let Some(edit) = edit.map_err(|it| AdminError::invalid(it.message))? else {
            return Ok(false);
        };
        let disk = (entry.record.name.as_str(), member.disk);
        let changing = self.disks.change_disk(None, disk, entry.revision, &edit);
        changing.boxed().await.map(|_| true)
    }

    /// The list of the member's settings that do not travel, with a bucket's grants.
    async fn unmirrored_settings(&self, member: &MirrorMember) -> Result<String, AdminError> {
        let entry = self.lookup.entry(member.disk).await?;
        let own = self.lookup.settings_of(&entry).await?;
        let mut left = own.left_behind(SettingOperation::Mirror, &DiskSettings::default());
        let grants = self.guards.unmirrored_grants(&entry).await?;
        left.extend(grants.into_iter().map(str::to_owned));
        Ok(left.join(", "))
    }

    /// For each of these new members, the settings that do not travel.
    pub(super) async fn creation_warnings(
        &self,
        peer: &str,
        members: &[MirrorMember],
    ) -> Vec<String> {
        let mut asking = Vec::new();
        for member in members {
            asking.push(self.unmirrored_settings(member).boxed());
        }
        let warning = |(member, left): (&MirrorMember, Result<String, AdminError>)| {
            let name = &member.name;
            let Ok(left) = left else {
                return Some(format!("the settings of {name} could not be read"));
            };
            (!left.is_empty())
                .then(|| format!("these settings of {name} do not travel to {peer}: {left}"))
        };
        let answers = members.iter().zip(join_all(asking).await);
        answers.filter_map(warning).collect()
    }

    /// For each standby that is promoted, the settings of the former primary that it lacks.
    pub(super) async fn promotion_warnings(&self, mirror: &MirrorRecord) -> Vec<String> {
        let mut asking = Vec::new();
        for member in &mirror.members {
            asking.push(self.promotion_warning(mirror, member).boxed());
        }
        join_all(asking).await.into_iter().flatten().collect()
    }

    /// The kinds of a bucket's settings that the former primary has, and its standby has none of.
    async fn lacking_grants(&self, member: &MirrorMember, sent: &MemberSettings) -> Vec<String> {
        let Some(theirs) = sent.extensions.get(TAG_UNMIRRORED_GRANTS) else {
            return Vec::new();
        };
        let reading = async {
            self.guards
                .unmirrored_grants(&self.lookup.entry(member.disk).await?)
                .await
        };
        // During a promotion's revert the rows may be unreadable. All are named then.
        let own = reading.boxed().await.unwrap_or_default();
        let theirs = String::from_utf8_lossy(theirs);
        let lacking = theirs.lines().filter(|kind| !own.contains(kind));
        lacking.map(str::to_owned).collect()
    }

    async fn promotion_warning(
        &self,
        mirror: &MirrorRecord,
        member: &MirrorMember,
    ) -> Option<String> {
        let (name, peer) = (&member.name, &mirror.peer);
        let stored = self.stored_settings(mirror, member).await;
        match (stored, self.member_settings(member).await) {
            (Ok(Some(stored)), Ok(own)) => {
                let mut lacking = DiskSettings::from(&stored).lacking_in(&own);
                lacking.extend(self.lacking_grants(member, &stored).await);
                let list = lacking.join(", ");
                (!list.is_empty()).then(|| {
                    format!("{name} does not have these settings that it has at {peer}: {list}")
                })
            }
            (Ok(None), _) => Some(format!(
                "{name} has not received its settings from {peer} yet: it may lack some that \
                 were set there, such as its protection"
            )),
            _ => Some(format!("the settings of {name} could not be read")),
        }
    }
}
