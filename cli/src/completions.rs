//! `hedgerow completions`: the shells' scripts, and the names that those scripts ask for.
//!
//! Invariants: a look-up of names never fails, and ends within [`NAMES_TIMEOUT`]; it prints only
//! valid names, which hold no character that a shell or a terminal interprets.

mod query;

use std::time::Duration;

use clap::Args;
use clap_complete::Shell;
use hedgerow_admin::DiskFilter;
use hedgerow_env::Env;

use self::query::NameQuery;
use crate::client::Session;
use crate::out::{self, say};
use crate::{command_tree, disk};

/// The shell takes no input while it waits for names.
const NAMES_TIMEOUT: Duration = Duration::from_secs(1);
/// Opens the completion function that clap generates for bash and for zsh.
const FUNCTION_START: &str = "_hedgerow() {\n";

/// `hedgerow completions`
#[derive(Args, Debug)]
pub(crate) struct CompletionOptions {
    /// The shell
    shell: Shell,
    /// Print the names that complete the last word of this command line, instead of the script
    #[arg(last = true, hide = true)]
    words: Vec<String>,
}

pub(crate) async fn run(env: Env, options: CompletionOptions) {
    if options.words.is_empty() {
        return out::write_bytes(script(options.shell).as_bytes());
    }
    for name in names(env, &options.words).await.unwrap_or_default() {
        say!("{name}");
    }
}

fn script(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command_tree::build(), "hedgerow", &mut script);
    let script = String::from_utf8(script).expect("a script is text");
    let hooked = |hook| script.replacen(FUNCTION_START, &[FUNCTION_START, hook].concat(), 1);
    match shell {
        Shell::Bash => hooked(include_str!("completions/names.bash")),
        Shell::Zsh => hooked(include_str!("completions/names.zsh")),
        Shell::Fish => script + include_str!("completions/names.fish"),
        _ => script,
    }
}

async fn names(env: Env, words: &[String]) -> Option<Vec<String>> {
    let query = NameQuery::of(words)?;
    let session = Session::open(env, query.options.clone()).ok()?;
    let filter = DiskFilter {
        search: Some(query.prefix.clone()),
        ..DiskFilter::default()
    };
    let listing = disk::all_pages(&session, filter);
    let mut disks = session
        .env
        .timeout(NAMES_TIMEOUT, listing)
        .await
        .ok()?
        .ok()?;
    disks.retain(|details| query.accepts(details.kind, &details.disk.name));
    Some(disks.into_iter().map(|details| details.disk.name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scripts_of_bash_zsh_and_fish_ask_for_names() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let call = format!(" completions {shell} -- ");
            assert!(script(shell).contains(&call), "{shell}");
        }
    }
}
