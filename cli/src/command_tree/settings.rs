//! Compares the flags of the commands that create and change disks with the table of settings.

use hedgerow_protocol::{DISK_SETTINGS, DiskSetting, SettingKinds};

/// Each command, with arguments that it accepts.
const COMMANDS: [&str; 6] = [
    "disk create db 1GiB",
    "share create files 1GiB",
    "bucket create photos",
    "disk clone db copy",
    "disk set db",
    "bucket set photos",
];

/// Flags that have no row, since they are no setting or another way to give one.
const WITHOUT_ROW: [&str; 19] = [
    "--keep-hourly",
    "--keep-weekly",
    "--keep-monthly",
    "--keep-yearly",
    "--purge",
    "--keep-access",
    "--drop-access",
    "--no-nvme-secret",
    "--no-nvme-controller-secret",
    "--yes",
    "--size",
    "--encryption",
    "--backup",
    "--any-data-centre",
    "--chap-secret-file",
    "--mutual-chap-secret-file",
    "--no-chap",
    "--no-mutual-chap",
    "--no-policy",
];

/// The command's own flags that its help lists.
fn flags_of(root: &clap::Command, line: &str) -> Vec<String> {
    let path = line.split(' ').take(2);
    let command = path.fold(root, |it, name| it.find_subcommand(name).unwrap());
    let shown = command.get_arguments().filter(|flag| !flag.is_hide_set());
    let names = shown.filter_map(clap::Arg::get_long);
    names.map(|name| format!("--{name}")).collect()
}

/// Whether `command` accepts the example of `row`. Some commands want a value for a switch.
fn accepts(root: &mut clap::Command, command: &str, row: &DiskSetting) -> bool {
    let usage = row.usage;
    let endings = [
        "",
        "=true",
        " --chap-secret-file x",
        " --mutual-chap-secret-file x",
    ];
    let applies = |ending: &&str| usage.contains("chap") == ending.contains("chap");
    endings.into_iter().filter(applies).any(|ending| {
        let line = format!("hedgerow {command} {usage}{ending}");
        root.try_get_matches_from_mut(line.split(' ')).is_ok()
    })
}

#[test]
fn every_flag_is_a_setting_of_the_table() {
    let root = super::build();
    for command in COMMANDS {
        for flag in flags_of(&root, command) {
            let has_row = DISK_SETTINGS
                .iter()
                .any(|row| row.flag() == Some(flag.as_str()));
            let is_excused = WITHOUT_ROW.contains(&flag.as_str());
            assert!(has_row != is_excused, "{command}: {flag} and DISK_SETTINGS");
        }
    }
}

#[test]
fn every_example_parses_and_only_what_can_change_is_accepted_by_set() {
    let mut root = super::build();
    let listed = COMMANDS.map(|command| flags_of(&root, command));
    for row in DISK_SETTINGS {
        let Some(flag) = row.flag() else { continue };
        let mut accepting = Vec::new();
        for (command, flags) in COMMANDS.into_iter().zip(&listed) {
            let is_accepted = accepts(&mut root, command, row);
            let is_listed = flags.iter().any(|it| it == flag);
            assert!(is_accepted || !is_listed, "{command} {}", row.usage);
            accepting.extend(is_accepted.then_some(command));
        }
        assert!(!accepting.is_empty(), "no command has {flag}");
        let set = match row.kinds {
            SettingKinds::Buckets => "bucket set photos",
            _ => "disk set db",
        };
        assert_eq!(accepting.contains(&set), row.can_change, "{set} {flag}");
    }
}
