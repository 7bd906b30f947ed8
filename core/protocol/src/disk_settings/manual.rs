//! Generates the tables of `docs/operations/disk-settings.md`, and checks that they are current.

use super::{DISK_SETTINGS, DiskSetting, Fate, SettingKinds, Stored};

const PATH: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/operations/disk-settings.md"
);
const REGENERATE: &str = "HEDGEROW_GOLDEN=write cargo test -p hedgerow-protocol disk_settings";
/// The page is generated from this heading on.
const HEADING: &str = "## What each operation does\n";

fn code(text: &str) -> String {
    match text {
        "" => String::new(),
        _ => format!("`{text}`"),
    }
}

fn fates(row: &DiskSetting) -> String {
    let words = row.fates.map(|fate| match fate {
        Fate::Kept => "kept",
        Fate::FromSnapshot => "snapshot",
        Fate::Narrowed => "narrowed",
        Fate::Dropped => "**dropped**",
        Fate::FromPeer => "**peer**",
        Fate::Given => "given",
        Fate::Refused => "refused",
        Fate::OnRequest => "on request",
    });
    format!("| `{}` | {} | {} |\n", row.key, words.join(" | "), row.note)
}

fn forms(row: &DiskSetting) -> String {
    let kinds = match row.kinds {
        SettingKinds::All => "all",
        SettingKinds::DisksAndShares => "disks, shares",
        SettingKinds::Disks => "disks",
        SettingKinds::Shares => "shares",
        SettingKinds::Buckets => "buckets",
    };
    let stored = match row.stored {
        Stored::Record => "record",
        Stored::Policy => "policy",
        Stored::Options | Stored::Field(_) => "options",
        Stored::Tenancy => "owner and rules",
        Stored::Row => "own row",
        Stored::BucketConfiguration => "bucket configuration",
    };
    let (key, usage, shown) = (row.key, code(row.usage), code(row.shown));
    let can_change = if row.can_change { "yes" } else { "no" };
    format!("| `{key}` | {kinds} | {usage} | {shown} | {can_change} | {stored} |\n")
}

fn tables() -> String {
    let mut text = format!(
        "{HEADING}\n| setting | clone | revert | restore | mirror | rename | new tenant | note |\n\
         |{}\n",
        " --- |".repeat(8)
    );
    text.extend(DISK_SETTINGS.iter().map(fates));
    text.push_str(
        "\n## Flags and keys\n\n| setting | of | flag, with an example | shown as | can change | \
         stored in |\n| --- | --- | --- | --- | --- | --- |\n",
    );
    text.extend(DISK_SETTINGS.iter().map(forms));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "a test that writes a document")]
    fn the_manual_is_current() {
        let page = std::fs::read_to_string(PATH).unwrap();
        let wanted = format!("{}{}", page.split_once(HEADING).unwrap().0, tables());
        if std::env::var_os("HEDGEROW_GOLDEN").is_some_and(|mode| mode == "write") {
            return std::fs::write(PATH, wanted).unwrap();
        }
        assert!(page == wanted, "{PATH} is stale; run: {REGENERATE}");
    }
}
