//! `hedgerow mirror add` and `hedgerow mirror remove`.

use clap::Args;
use hedgerow_admin::MirrorGoal;
use serde_json::json;

use super::{ask, find, follow, print, take_warnings, text};
use crate::client::Session;
use crate::failure;
use crate::render::{self, printable};

/// `hedgerow mirror add`
#[derive(Args, Debug)]
pub(crate) struct AddMembers {
    /// The mirror's name
    name: String,
    /// The disks, shares or buckets to add
    #[arg(required = true, value_name = "DISK")]
    disks: Vec<String>,
    /// Wait until the peer has copied them
    #[arg(long)]
    wait: bool,
}

/// `hedgerow mirror remove`
#[derive(Args, Debug)]
pub(crate) struct RemoveMembers {
    /// The mirror's name
    name: String,
    /// The disks, shares or buckets to remove
    #[arg(required = true, value_name = "DISK")]
    disks: Vec<String>,
    /// Wait until the peer has released its copies
    #[arg(long)]
    wait: bool,
    /// Do not ask for confirmation (only a terminal is asked)
    #[arg(long, short)]
    yes: bool,
}

pub(super) async fn add(session: &Session, options: AddMembers) -> anyhow::Result<()> {
    let seen = find(session, &options.name).await?;
    let adding = session.client.add_to_mirror(&seen, options.disks);
    let mut mirror = session.wait("adding the disks", adding).await?;
    let warnings = take_warnings(session, &mut mirror);
    let goal = match options.wait {
        true => MirrorGoal::MembersCopied,
        false => MirrorGoal::MembersAccepted,
    };
    let followed = follow(session, mirror, goal).await;
    let mirror = followed.map_err(|error| failure::with_note(error, "the disks were added"))?;
    let document = json!({ "mirror": mirror, "warnings": warnings });
    print(session, &document, &text::details(&mirror));
    Ok(())
}

pub(super) async fn remove(session: &Session, options: RemoveMembers) -> anyhow::Result<()> {
    let seen = find(session, &options.name).await?;
    let (name, peer, disks) = (&seen.name, &seen.peer, options.disks.join(", "));
    let consequence =
        format!("This ends the mirroring of {disks}. Adding a disk again copies all of it.");
    ask(
        options.yes,
        &[],
        &consequence,
        &format!("Remove from mirror {name}?"),
    )?;
    let is_absent = |disk: &&String| !seen.disks.contains(disk);
    let absent = options.disks.iter().filter(is_absent);
    let warnings = Vec::from_iter(absent.map(|disk| format!("{disk} was not in mirror {name}")));
    let is_copied = |disk: &String| {
        seen.point.is_some() && seen.disks.contains(disk) && !seen.uncopied_disks.contains(disk)
    };
    let note = removal_note(peer, &options.disks, is_copied);
    let removing = session.client.remove_from_mirror(&seen, options.disks);
    let mut mirror = session.wait("removing the disks", removing).await?;
    if options.wait {
        let followed = follow(session, mirror, MirrorGoal::MembersReleased).await;
        mirror = followed.map_err(|error| failure::with_note(error, "the disks were removed"))?;
    }
    let note = printable(&note) + &render::warnings(&warnings);
    let text = format!("{}\n\n{note}", text::details(&mirror));
    let document = json!({ "mirror": mirror, "warnings": warnings });
    print(session, &document, &text);
    Ok(())
}

/// What `peer` keeps of the removed `disks`.
fn removal_note(peer: &str, disks: &[String], is_copied: impl Fn(&String) -> bool) -> String {
    let copied = Vec::from_iter(disks.iter().filter(|&disk| is_copied(disk)).cloned());
    match copied.join(", ").as_str() {
        "" => format!("No finished copy of {} was at {peer}.", disks.join(", ")),
        names => format!("The finished copy of {names} stays at {peer} until you delete it there."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_points_only_at_copies_that_exist() {
        let disks = ["db".to_owned(), "log".to_owned()];
        let note = removal_note("fra", &disks, |disk| disk == "db");
        assert!(note.starts_with("The finished copy of db stays"), "{note}");
        let note = removal_note("fra", &disks, |_| false);
        assert_eq!(note, "No finished copy of db, log was at fra.");
    }
}
