//! Generates `docs/cli.md` from the clap definitions, and checks that the file is current.

use clap::{Arg, Command};

use crate::command_tree::{self, SHORT_NAMES, examples_of};

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/cli.md");
const REGENERATE: &str = "HEDGEROW_GOLDEN=write cargo test -p hedgerow --bin hedgerow reference";

fn reference() -> String {
    let mut root = command_tree::build();
    root.build();
    let mut page = format!(
        "# Command-line reference\n\n\
         This page is generated from the definitions in `cli/src`. After changing one, run\n\
         `{REGENERATE}`.\n\n\
         Every command takes `--help` and `--version`. An option listed under a command also \
         applies to its subcommands.\n"
    );
    let short = SHORT_NAMES.map(|(name, short)| format!("`{short}` for `{name}`"));
    page.push_str(&format!(
        "\nShort spellings: {}. `mirror rm` is `mirror delete`.\n",
        short.join(", ")
    ));
    describe(&root, "hedgerow", &[], &mut page);
    page
}

/// Appends the section of `command` and of its subcommands. `inherited` are the global options
/// that an earlier section lists.
fn describe(command: &Command, path: &str, inherited: &[&Arg], page: &mut String) {
    let level = "#".repeat(path.split(' ').count().max(2));
    page.push_str(&format!("\n{level} {path}\n\n"));
    if let Some(about) = command.get_long_about().or(command.get_about()) {
        page.push_str(&format!("{}.\n\n", about.to_string().trim_end_matches('.')));
    }
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ").lines().map(str::trim);
    let usage = Vec::from_iter(usage).join("\n");
    page.push_str(&format!("```text\n{usage}\n```\n"));
    let is_own = |argument: &&Arg| {
        let id = argument.get_id();
        let is_inherited = inherited.iter().any(|global| global.get_id() == id);
        !(argument.is_hide_set() || is_inherited || id == "help" || id == "version")
    };
    let own: Vec<&Arg> = command.get_arguments().filter(is_own).collect();
    if !own.is_empty() {
        page.push_str("\n| argument | meaning |\n| --- | --- |\n");
    }
    for argument in &own {
        page.push_str(&format!(
            "| `{}` | {} |\n",
            syntax(argument),
            meaning(argument)
        ));
    }
    if !command.has_subcommands() {
        let examples = Vec::from_iter(examples_of(path)).join("\n");
        page.push_str(&format!("\n```sh\n{examples}\n```\n"));
    }
    let globals = own.into_iter().filter(|argument| argument.is_global_set());
    let globals: Vec<&Arg> = globals.chain(inherited.iter().copied()).collect();
    for subcommand in command.get_subcommands() {
        let name = subcommand.get_name();
        if !subcommand.is_hide_set() && name != "help" {
            describe(subcommand, &format!("{path} {name}"), &globals, page);
        }
    }
}

fn syntax(argument: &Arg) -> String {
    match argument.get_short() {
        Some(short) => format!("-{short}, {argument}"),
        None => argument.to_string(),
    }
}

fn meaning(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help());
    let help = help.unwrap_or_else(|| panic!("{argument} has no help text"));
    let mut sentences = vec![help.to_string().trim_end_matches('.').to_owned()];
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values = values.iter().filter(|value| !value.is_hide_set());
        let values: Vec<String> = values.map(|one| format!("`{}`", one.get_name())).collect();
        if !values.is_empty() {
            sentences.push(format!("One of {}", values.join(", ")));
        }
        let defaults = argument.get_default_values().iter();
        let defaults = defaults.filter(|value| !value.is_empty());
        sentences.extend(defaults.map(|value| format!("Default: `{}`", value.display())));
    }
    if let Some(variable) = argument.get_env() {
        sentences.push(format!("Environment: `{}`", variable.display()));
    }
    let text = sentences.join(". ") + ".";
    text.replace('\n', " ").replace('|', r"\|")
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test that writes a document")]
fn the_reference_is_current() {
    let reference = reference();
    if std::env::var_os("HEDGEROW_GOLDEN").is_some_and(|mode| mode == "write") {
        std::fs::write(PATH, &reference).unwrap();
    }
    let kept = std::fs::read_to_string(PATH).unwrap_or_default();
    assert!(kept == reference, "docs/cli.md is stale; run: {REGENERATE}");
}
