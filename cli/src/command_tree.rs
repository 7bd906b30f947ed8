//! The whole command tree: the derived definitions, with short spellings, `--yes` and examples added.
//!
//! Invariant: the parser, the completions and the reference all use [`build`].

mod examples;
#[cfg(test)]
mod settings;

use clap::{Arg, ArgAction, Command, CommandFactory as _, FromArgMatches as _};

#[cfg(test)]
pub(crate) use self::examples::examples_of;
use crate::CommandLine;

/// Each name, and the alias that every command of that name gets. Of two siblings with the same
/// alias, the earlier one here has it.
pub(crate) const SHORT_NAMES: [(&str, &str); 3] =
    [("list", "ls"), ("delete", "rm"), ("remove", "rm")];

/// A command of such a name, or with such a flag, destroys something.
const DESTRUCTIVE: [&str; 6] = ["delete", "remove", "revoke", "expire", "unexport", "resize"];

/// The definition of `hedgerow` and of all its subcommands.
pub(crate) fn build() -> Command {
    completed(CommandLine::command(), "hedgerow")
}

/// Parses `arguments`, of which the first is the program's name.
pub(crate) fn parse(
    arguments: impl IntoIterator<Item = std::ffi::OsString>,
) -> Result<CommandLine, clap::Error> {
    let mut root = build();
    let mut matches = root.try_get_matches_from_mut(arguments)?;
    let is_log_chosen = matches.value_source("log") > Some(clap::parser::ValueSource::DefaultValue);
    let line = CommandLine::from_arg_matches_mut(&mut matches);
    let line = line.map_err(|error| error.format(&mut root))?;
    Ok(CommandLine {
        is_log_chosen,
        ..line
    })
}

/// Adds `--yes` and the examples to `command`, which `path` names, and to its subcommands. Those
/// also get their aliases.
fn completed(command: Command, path: &str) -> Command {
    let mut aliases = SHORT_NAMES.to_vec();
    aliases.retain(|(name, _)| command.find_subcommand(name).is_some());
    aliases.dedup_by_key(|(_, short)| *short);
    examples::add(with_yes(command), path).mut_subcommands(|mut subcommand| {
        if let Some((_, short)) = aliases.iter().find(|it| it.0 == subcommand.get_name()) {
            subcommand = subcommand.visible_alias(*short);
        }
        let path = format!("{path} {}", subcommand.get_name());
        completed(subcommand, &path)
    })
}

/// Lets every destructive command take `--yes`, so that a script need not know which of them ask.
fn with_yes(command: Command) -> Command {
    let has = |id: &str| command.get_arguments().any(|flag| flag.get_id() == id);
    let is_destructive = (DESTRUCTIVE.iter()).any(|name| command.get_name() == *name || has(name));
    if !is_destructive || has("yes") {
        return command;
    }
    let yes = Arg::new("yes")
        .long("yes")
        .short('y')
        .action(ArgAction::SetTrue);
    command.arg(yes.help("Accepted for scripts; this command does not ask for confirmation"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<String, clap::error::ErrorKind> {
        let line = parse(format!("hedgerow {line}").split(' ').map(Into::into));
        line.map(|line| format!("{line:?}"))
            .map_err(|error| error.kind())
    }

    #[test]
    fn no_two_subcommands_share_a_name_or_an_alias() {
        let root = build();
        let mut parents = vec![&root];
        while let Some(parent) = parents.pop() {
            let mut taken = std::collections::BTreeSet::new();
            for command in parent.get_subcommands() {
                for name in command.get_all_aliases().chain([command.get_name()]) {
                    assert!(taken.insert(name), "{parent} {name}");
                }
                parents.push(command);
            }
        }
    }

    #[test]
    fn a_short_spelling_is_the_same_command_at_every_depth() {
        for (short, long) in [
            ("disk ls --long", "disk list --long"),
            ("node ls", "node list"),
            ("backup schedule ls", "backup schedule list"),
            ("disk rm db", "disk delete db"),
            ("share rm files -y", "share delete files -y"),
            ("bucket notify rm photos a", "bucket notify remove photos a"),
        ] {
            assert_eq!(parsed(short).unwrap(), parsed(long).unwrap());
        }
    }

    #[test]
    fn a_node_runs_only_with_a_configuration_and_without_a_subcommand() {
        use clap::error::ErrorKind::{ArgumentConflict, MissingRequiredArgument};
        assert_eq!(parsed("node"), Err(MissingRequiredArgument));
        assert_eq!(parsed("node --recovery"), Err(MissingRequiredArgument));
        assert_eq!(parsed("node --config a list"), Err(ArgumentConflict));
        let running = parsed("node --config list --recovery --json --log info").unwrap();
        assert!(running.contains(r#"config: Some("list")"#), "{running}");
        assert!(running.contains("command: None"), "{running}");
    }

    #[test]
    fn every_destructive_command_takes_yes() {
        for line in [
            "key delete a",
            "class delete a",
            "token revoke a",
            "cluster credential revoke a",
            "cluster join-token --revoke a",
            "pool remove a b",
            "proxy remove a",
            "share unexport a 10.0.0.1",
            "share resize a 1GiB",
            "bucket notify remove a b",
            "backup expire /a --keep-last 1",
            "backup schedule remove a",
            "backup target remove a",
            "alert webhook --remove",
        ] {
            for yes in ["--yes", "-y"] {
                assert_eq!(parsed(&format!("{line} {yes}")).err(), None, "{line}");
            }
        }
        assert!(parsed("key list --yes").is_err());
    }
}
