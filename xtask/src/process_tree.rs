//! Kills the descendants of this process, which it finds in `/proc`.

use crate::run::send_signal;

struct Process {
    pid: u32,
    parent: u32,
    name: String,
}

/// Kills the children whose program name `is_wanted`, with all their descendants.
pub(crate) fn kill_children(is_wanted: impl Fn(&str) -> bool) {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let stats = entries.filter_map(|entry| std::fs::read_to_string(entry.path().join("stat")).ok());
    let processes = Vec::from_iter(stats.filter_map(|stat| parse(&stat)));
    for pid in victims(std::process::id(), &processes, is_wanted) {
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
fn victims(own: u32, processes: &[Process], is_wanted: impl Fn(&str) -> bool) -> Vec<u32> {
    let children = |parent| processes.iter().filter(move |one| one.parent == parent);
    let roots = children(own).filter(|one| is_wanted(&one.name));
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
    fn only_the_wanted_children_and_their_descendants_are_killed() {
        let stats = [
            "2 (cargo) S 1 0",
            "3 (opt (cgu) 1) R 2 0",
            "4 (apt-get) S 1 0",
            "5 (exe) S 1 0",
            "6 (hedgerow-sim) R 5 0",
            "7 (cargo) S 9 0",
        ];
        let processes = stats.map(|stat| parse(stat).unwrap());
        let is_build = |name: &str| ["cargo", "hedgerow-sim"].contains(&name);
        assert_eq!(victims(1, &processes, is_build), [2, 3]);
        assert_eq!(victims(1, &processes, |_| true), [2, 4, 5, 3, 6]);
    }
}
