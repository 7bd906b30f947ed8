//! [`HandoverFlags`]: what becomes of access rules and grants when the tenant changes.

use clap::Args;

/// Shared by `disk set`, `bucket set`, `disk clone` and `backup restore`.
#[derive(Args, Debug, Clone, Copy)]
pub(crate) struct HandoverFlags {
    /// Keep the access rules, or a bucket's grants, although the tenant changes. Without this flag,
    /// new rules replace all former ones
    #[arg(long, conflicts_with = "drop_access")]
    pub(crate) keep_access: bool,
    /// Remove all former access rules, or a bucket's grants and notification rules
    #[arg(long)]
    pub(crate) drop_access: bool,
}
