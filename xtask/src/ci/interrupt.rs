//! Ends the builds and simulations that other lanes run when a step has failed.
//!
//! Installations and process tests are left to finish: a killed dpkg leaves a broken package
//! database, and a killed test leaves loop devices.

use crate::run::send_signal;

/// The names of the children that may be killed.
const INTERRUPTIBLE: [&str; 3] = ["cargo", "cargo-clippy", "hedgerow-sim"];

struct Process {
    pid: u32,
    parent: u32,
    name: String,
}

/// Kills this process's children that build or simulate, with all their descendants.
pub(super) fn builds_and_simulations() {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let stats = entries.filter_map(|entry| std::fs::read_to_string(entry.path().join("stat")).ok());
    let processes = Vec::from_iter(stats.filter_map(|stat| parse(&stat)));
    for pid in victims(std::process::id(), &processes) {
        // It may have ended meanwhile.
        drop(send_signal(pid, "KILL"));
    }
}

/// `PID (NAME) STATE PARENT ...`, where the name may hold spaces and brackets.
fn parse(stat: &str) -> Option<Process> {
    let (pid, rest) = stat.split_once(" (")?;
    let (name, rest) = rest.rsplit_once(") ")?;
    Some(Process {
        pid: pid.parse().ok()?,
        parent: rest.split(' ').nth(1)?.parse().ok()?,
        name: name.to_owned(),
    })
}

/// Parents come before their children, so that none starts a further child.
fn victims(own: u32, processes: &[Process]) -> Vec<u32> {
    let children = |parent| processes.iter().filter(move |one| one.parent == parent);
    let roots = children(own).filter(|one| INTERRUPTIBLE.contains(&one.name.as_str()));
    let mut victims = Vec::from_iter(roots.map(|one| one.pid));
    let mut next = 0;
    while let Some(&parent) = victims.get(next) {
        victims.extend(children(parent).map(|one| one.pid));
        next += 1;
    }
    victims
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_builds_and_their_descendants_are_killed() {
        let stats = [
            "2 (cargo) S 1 0",
            "3 (opt (cgu) 1) R 2 0",
            "4 (apt-get) S 1 0",
            "5 (exe) S 1 0",
            "6 (hedgerow-sim) R 5 0",
            "7 (cargo) S 9 0",
        ];
        assert_eq!(victims(1, &stats.map(|stat| parse(stat).unwrap())), [2, 3]);
    }
}
