//! [`NameQuery`]: which names can complete an unfinished command line, and which cluster has them.
//!
//! Invariant: the command tree decides, so a new command needs no entry here.

use std::path::PathBuf;

use clap::{Arg, Args as _, Command, FromArgMatches as _};
use hedgerow_admin::DiskKind;
use hedgerow_protocol::check_disk_name;

use crate::client::ClientOptions;
use crate::command_tree;

/// The names that may stand at the cursor.
pub(super) struct NameQuery {
    /// As the command line and the environment give them.
    pub(super) options: ClientOptions,
    /// What is typed of the name.
    pub(super) prefix: String,
    /// `None` for every kind: the commands for disks also take shares and buckets.
    kind: Option<DiskKind>,
}

impl NameQuery {
    /// `words` reach from the program's name to the cursor. `None` unless the last word is where
    /// the name of an existing disk, share or bucket belongs.
    pub(super) fn of(words: &[String]) -> Option<Self> {
        let [_, before @ .., prefix] = words else {
            return None;
        };
        if prefix.starts_with('-') {
            return None;
        }
        let mut root = command_tree::build();
        // Gives each subcommand the global flags.
        root.build();
        let client = ClientOptions::augment_args(Command::new("client").no_binary_name(true));
        let (mut command, mut noun, mut position) = (&root, None, 0);
        let (mut before, mut client_words) = (before.iter(), Vec::new());
        while let Some(word) = before.next() {
            if let Some(subcommand) = command.find_subcommand(word) {
                command = subcommand;
                noun = noun.or(Some(command.get_name()));
            } else if word == "-" || !word.starts_with('-') {
                position += 1;
            } else {
                let (name, value) = match word.split_once('=') {
                    Some(parts) => parts,
                    None if needs_value(flag(command, word)?) => (&**word, &**before.next()?),
                    None => continue,
                };
                if flag(&client, name).is_some() {
                    client_words.extend([name.into(), with_home(value)]);
                }
            }
        }
        let noun = noun.filter(|noun| takes_name(noun, command, position))?;
        let matches = client.try_get_matches_from(client_words).ok()?;
        Some(Self {
            options: ClientOptions::from_arg_matches(&matches).ok()?,
            prefix: prefix.clone(),
            kind: match noun {
                "share" => Some(DiskKind::Share),
                "bucket" => Some(DiskKind::Bucket),
                _ => None,
            },
        })
    }

    /// Whether to offer `name`. Bash inserts it without quotes, so the cluster is not trusted.
    pub(super) fn accepts(&self, kind: DiskKind, name: &str) -> bool {
        let is_text = check_disk_name(name).is_ok() && !name.starts_with('-');
        is_text && name.starts_with(&self.prefix) && self.kind.is_none_or(|own| own == kind)
    }
}

fn flag<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    command
        .get_arguments()
        .find(|argument| match word.strip_prefix("--") {
            Some(long) => argument.get_long() == Some(long),
            None => argument.get_short() == word.chars().last(),
        })
}

fn needs_value(flag: &Arg) -> bool {
    flag.get_action().takes_values() && !flag.is_require_equals_set()
}

/// The shell passes words as they are typed, without expanding `~`.
fn with_home(value: &str) -> PathBuf {
    match value.strip_prefix("~/").zip(std::env::home_dir()) {
        Some((rest, home)) => home.join(rest),
        None => value.into(),
    }
}

/// Whether the positional argument at `position` of `command`, at or below `hedgerow NOUN`,
/// names a disk, share or bucket that exists.
fn takes_name(noun: &str, command: &Command, position: usize) -> bool {
    let is_repeated = |argument: &&Arg| matches!(argument.get_action(), clap::ArgAction::Append);
    let repeated = command.get_positionals().last().filter(is_repeated);
    let argument = command.get_positionals().nth(position).or(repeated);
    let Some([placeholder, ..]) = argument.and_then(Arg::get_value_names) else {
        return false;
    };
    let is_subject = matches!(noun, "disk" | "share" | "bucket")
        && position == 0
        && !matches!(command.get_name(), "create" | "undelete");
    placeholder.starts_with("DISK") || (is_subject && placeholder.starts_with("NAME"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(line: &str) -> Option<NameQuery> {
        let line = format!("hedgerow {line}");
        NameQuery::of(&Vec::from_iter(line.split(' ').map(String::from)))
    }

    fn offered(line: &str) -> String {
        let mut disks = vec![
            (DiskKind::Block, "db"),
            (DiskKind::Share, "docs"),
            (DiskKind::Bucket, "media"),
            (DiskKind::Block, "d$(date)"),
            (DiskKind::Block, "--yes"),
        ];
        let query = query(line);
        disks.retain(|(kind, name)| query.as_ref().is_some_and(|it| it.accepts(*kind, name)));
        Vec::from_iter(disks.iter().map(|disk| disk.1)).join(" ")
    }

    #[test]
    fn names_are_offered_only_where_an_existing_one_belongs() {
        for (line, names) in [
            ("disk show ", "db docs media"),
            ("--log info disk --json rm -y d", "db docs"),
            ("disk export m", "media"),
            ("share resize ", "docs"),
            ("bucket notify list ", "media"),
            ("snapshot create db m", "media"),
            ("backup list /mnt m", "media"),
            ("why m", "media"),
            ("disk ", ""),
            ("disk create ", ""),
            ("disk import - ", ""),
            ("disk clone db ", ""),
            ("disk show --", ""),
            ("disk show --dir ", ""),
            ("tenant show ", ""),
        ] {
            assert_eq!(offered(line), names, "{line}");
        }
    }

    #[test]
    fn the_flags_before_the_cursor_choose_the_cluster() {
        let options = query("disk --connect a:1 show --credential=c ")
            .unwrap()
            .options;
        assert_eq!(options.connect.as_deref(), Some("a:1"));
        assert_eq!(options.credential, Some("c".into()));
    }
}
