//! The flags `--keep-hourly` to `--keep-yearly`, which snapshots and backups share.

use clap::Args;
use hedgerow_admin::RetentionTiers;
use hedgerow_protocol::KeepTiers;

/// Tiers of retention.
#[derive(Args, Debug, Clone, Copy)]
#[group(skip)]
pub(crate) struct TierFlags {
    /// Keep the last of each of the latest N hours that have one. N may be `unlimited`
    #[arg(long, value_name = "N", value_parser = count)]
    keep_hourly: Option<u32>,
    /// The same for days, in UTC
    #[arg(long, value_name = "N", value_parser = count)]
    keep_daily: Option<u32>,
    /// The same for weeks, from Monday
    #[arg(long, value_name = "N", value_parser = count)]
    keep_weekly: Option<u32>,
    /// The same for months
    #[arg(long, value_name = "N", value_parser = count)]
    keep_monthly: Option<u32>,
    /// The same for years
    #[arg(long, value_name = "N", value_parser = count)]
    keep_yearly: Option<u32>,
}

fn count(text: &str) -> Result<u32, &'static str> {
    match text {
        "unlimited" => Ok(KeepTiers::UNLIMITED),
        _ => (text.parse::<i32>().ok().and_then(|it| it.try_into().ok()))
            .ok_or("give a whole number, or `unlimited`"),
    }
}

impl TierFlags {
    /// The ids of the flags, for a group of a command.
    pub(crate) const IDS: [&str; 5] = [
        "keep_hourly",
        "keep_daily",
        "keep_weekly",
        "keep_monthly",
        "keep_yearly",
    ];

    fn given(self) -> [Option<u32>; 5] {
        let (hourly, daily, weekly) = (self.keep_hourly, self.keep_daily, self.keep_weekly);
        [hourly, daily, weekly, self.keep_monthly, self.keep_yearly]
    }

    pub(crate) fn is_given(self) -> bool {
        self.given().iter().any(Option::is_some)
    }

    /// `present`, with the tiers that are given replaced.
    pub(crate) fn applied_to(self, present: RetentionTiers) -> RetentionTiers {
        let (given, present) = (self.given(), KeepTiers::from(present).0);
        KeepTiers(std::array::from_fn(|at| given[at].unwrap_or(present[at]))).into()
    }

    pub(crate) fn tiers(self) -> RetentionTiers {
        self.applied_to(RetentionTiers::default())
    }
}
