//! The examples on the help pages.
//!
//! Invariant: every command that the help lists has an example, and every example parses.

use clap::Command;

/// A command with subcommands shows this many examples, so that its list stays on the screen.
const OVERVIEW_EXAMPLES_MAX: usize = 4;

/// An example belongs to the command that it runs. A command with subcommands shows the first few
/// that are below it, so the most common uses come first.
const EXAMPLES: &[&str] = &[
    "hedgerow dev",
    "hedgerow status",
    "hedgerow disk create db 100GiB",
    "hedgerow disk list",
    "hedgerow dev --dir /tmp/demo --disk-size 10GiB",
    "hedgerow status --wait --connect 10.0.0.1",
    "hedgerow node --config /etc/hedgerow/node.toml",
    "hedgerow node list",
    "hedgerow node show node-2",
    "hedgerow disk show db",
    "hedgerow disk resize db 200GiB",
    "hedgerow disk rename db-restored db",
    "hedgerow disk create orders 1TiB --class gold --allow-ip 10.0.0.0/24",
    "hedgerow disk list --tenant acme --long",
    "hedgerow disk clone db@nightly db-test",
    "hedgerow disk flatten db-test --wait",
    "hedgerow disk tree db",
    "hedgerow disk import debian.qcow2 golden",
    "hedgerow disk export golden golden.raw",
    "hedgerow disk export golden golden.qcow2",
    "hedgerow disk export db@nightly - | zstd > db.raw.zst",
    "hedgerow disk damage",
    "hedgerow disk damage db",
    "hedgerow disk paths db",
    "hedgerow disk reservations db",
    "hedgerow disk delete db-test",
    "hedgerow disk undelete db-test",
    "hedgerow disk undelete db --id 7 --as db-old",
    "hedgerow disk set db --max-iops 2000 --max-bandwidth 100MiB",
    "hedgerow disk set db --snapshot-every 1h --snapshot-keep 30d",
    "hedgerow disk set db --snapshot-every 1h --keep-hourly 24 --keep-daily 7 --keep-monthly 12",
    "hedgerow disk admit db iqn.2026-01.org.example:vm1",
    "hedgerow bucket create photos --class silver",
    "hedgerow bucket list",
    "hedgerow bucket show photos",
    "hedgerow bucket set photos --quota 500GiB --versioning on",
    "hedgerow bucket set photos --policy public-read.json",
    "hedgerow bucket versions photos 2026/ --deleted",
    "hedgerow bucket get photos 2026/beach.jpg beach.jpg --version-id \"$VERSION\"",
    "hedgerow bucket restore photos 2026/beach.jpg",
    "hedgerow bucket restore photos --prefix 2026/ --as-of 2026-12-24T18:00:00Z --dry-run",
    "hedgerow bucket import s3://photos photos --s3-endpoint https://minio.example.org:9000",
    "hedgerow bucket notify add photos thumbnails --events created --prefix uploads/ --suffix .jpg",
    "hedgerow bucket notify list photos",
    "hedgerow bucket notify remove photos new-uploads",
    "hedgerow bucket delete photos",
    "hedgerow bucket undelete photos",
    "hedgerow share create files 100GiB --export 10.0.0.0/24,no-root-squash",
    "hedgerow share list",
    "hedgerow share resize files 200GiB",
    "hedgerow share rename files archive",
    "hedgerow share exports files",
    "hedgerow share export files 10.0.1.0/24,ro",
    "hedgerow share unexport files 10.0.1.0/24",
    "hedgerow share locks files",
    "hedgerow share delete files",
    "hedgerow share undelete files",
    "hedgerow trash list",
    "hedgerow trash purge db-test --yes",
    "hedgerow destination set thumbnails https://app.example.org/events --token-file token",
    "hedgerow destination test thumbnails",
    "hedgerow destination list --json",
    "hedgerow destination delete thumbnails --yes",
    "hedgerow key create uploader --bucket photos/uploads/ --expires 90d",
    "hedgerow key list --tenant acme",
    "hedgerow key show uploader",
    "hedgerow key delete uploader",
    "hedgerow key create etl --bucket lake --issuer https://kubernetes.default.svc \
     --subject 'system:serviceaccount:etl:*'",
    "hedgerow key import backups ~/.aws/credentials --profile backups --bucket backups",
    "radosgw-admin user info --uid app | hedgerow key import app -",
    "hedgerow snapshot create db before-upgrade --keep 7d",
    "hedgerow snapshot list db",
    "hedgerow snapshot revert db before-upgrade",
    "hedgerow snapshot delete db before-upgrade",
    "hedgerow snapshot create db db-log nightly",
    "hedgerow snapshot show db nightly",
    "hedgerow snapshot diff db monday tuesday",
    "hedgerow snapshot expire db --keep-daily 7 --keep-monthly 12 --dry-run",
    "hedgerow snapshot hold db nightly --by audit",
    "hedgerow snapshot release db nightly --by audit",
    "hedgerow snapshot export db nightly --allow-ip 10.0.0.9",
    "hedgerow backup create db /mnt/backups",
    "hedgerow backup list /mnt/backups",
    "hedgerow backup verify /mnt/backups",
    "hedgerow backup restore /mnt/backups db db-restored",
    "hedgerow backup files /mnt/backups files reports",
    "hedgerow backup extract /mnt/backups files reports/2026.ods recovered",
    "hedgerow backup serve /mnt/backups db /tmp/db.sock",
    "hedgerow backup delete /mnt/backups \"$BACKUP_ID\"",
    "hedgerow backup expire /mnt/backups --keep-last 7 --keep-within 30d",
    "hedgerow backup schedule set db --target offsite --every 1d --at 02:30 --keep-last 7",
    "hedgerow backup schedule set --metadata --target offsite --every 1h --keep-last 24",
    "hedgerow backup schedule set db --target far --add --every 1d --keep-daily 7 --keep-monthly 12",
    "hedgerow backup schedule list",
    "hedgerow backup schedule remove db",
    "hedgerow backup metadata create /mnt/backups",
    "hedgerow backup metadata list /mnt/backups",
    "hedgerow backup metadata verify /mnt/backups",
    "hedgerow backup target add offsite /mnt/backups",
    "hedgerow backup target list",
    "hedgerow backup target remove offsite",
    "hedgerow mirror create db db-log --to fra --every 5m",
    "hedgerow mirror list",
    "hedgerow mirror show db",
    "hedgerow mirror verify db",
    "hedgerow mirror set db --every 1m",
    "hedgerow mirror add db db-index --wait",
    "hedgerow mirror remove db db-index",
    "hedgerow mirror sync db --wait",
    "hedgerow mirror demote db",
    "hedgerow mirror promote db",
    "hedgerow mirror resync db --wait",
    "hedgerow mirror drill db",
    "hedgerow mirror delete db",
    "hedgerow peer invite fra",
    "hedgerow peer add ams token.txt",
    "hedgerow peer list",
    "hedgerow peer set ams --bandwidth 50MiB --class bronze",
    "hedgerow peer remove ams",
    "hedgerow kms keygen /etc/hedgerow/master.keys",
    "hedgerow kms keys /etc/hedgerow/master.keys",
    "hedgerow kms status",
    "hedgerow kms rotate",
    "hedgerow tenant create acme --quota 2TiB --description 'Acme Ltd'",
    "hedgerow tenant list",
    "hedgerow tenant show acme",
    "hedgerow tenant set acme --quota 4TiB",
    "hedgerow tenant set acme --max-iops 5000 --max-bandwidth 200MiB/s --classes silver,gold",
    "hedgerow tenant usage acme --month 2027-01",
    "hedgerow tenant usage --by-day --csv > usage.csv",
    "hedgerow tenant suspend acme",
    "hedgerow tenant resume acme",
    "hedgerow tenant delete acme",
    "hedgerow class create database --residence flash --placement rack-aware --max-iops 5000",
    "hedgerow class list",
    "hedgerow class show gold",
    "hedgerow class set database --max-iops 8000",
    "hedgerow class delete database",
    "hedgerow doctor",
    "hedgerow support-bundle support.tar.gz",
    "hedgerow alert list",
    "hedgerow alert history node_down",
    "hedgerow alert silence node_down:node-3 --for 2h --comment ticket-142",
    "hedgerow alert silences",
    "hedgerow alert unsilence node_down:node-3",
    "hedgerow alert webhook https://hooks.example.org/storage",
    "hedgerow alert mail ops@example.org --from storage@example.org --server mail.example.org",
    "hedgerow top",
    "hedgerow top db --once",
    "hedgerow why db",
    "hedgerow drain node-4 --wait",
    "hedgerow drain node-4 --undo",
    "hedgerow pool list",
    "hedgerow pool drives node-2 --unused",
    "hedgerow pool add node-2 pool-3 --capacity 7TiB",
    "hedgerow pool drain node-2 pool-3 --wait",
    "hedgerow pool remove node-2 pool-3",
    "hedgerow cluster init --listen 10.0.0.1 --pool pool-0:2TiB:flash",
    "hedgerow cluster join-token",
    "hedgerow cluster join - --pool pool-0:2TiB:flash < token.txt",
    "hedgerow cluster get",
    "hedgerow cluster secure",
    "hedgerow cluster secure --require",
    "hedgerow cluster reissue --authority authority.pem",
    "hedgerow cluster credential create maria --role admin --output maria.pem",
    "hedgerow cluster credential list",
    "hedgerow cluster credential revoke maria",
    "hedgerow cluster host-certificate create web-1 --tenant acme",
    "hedgerow cluster host-certificate create web-1 --renew",
    "hedgerow cluster host-certificate list",
    "hedgerow cluster host-certificate revoke web-1",
    "hedgerow cluster authority --pem > authority.crt",
    "hedgerow cluster get rebuild-after",
    "hedgerow cluster set rebuild-after 10m",
    "hedgerow cluster maintenance node-2 --for 30m",
    "hedgerow cluster maintenance node-2 --off",
    "hedgerow cluster remove node-4",
    "hedgerow cluster upgrade --check",
    "hedgerow cluster upgrade --roll",
    "hedgerow recover plan --lost node-2,node-3",
    "hedgerow recover apply --lost node-2,node-3",
    "hedgerow recover report",
    "hedgerow recover finish",
    "hedgerow recover suspended",
    "hedgerow recover confirm token backup",
    "hedgerow recover confirm --all",
    "hedgerow proxy list",
    "hedgerow proxy failover front",
    "hedgerow proxy remove front",
    "hedgerow scrub",
    "hedgerow scrub --node node-2 --no-wait",
    "hedgerow task list --running",
    "hedgerow task show 1a30b2c4d5e6f708",
    "hedgerow task wait 1a30b2c4d5e6f708",
    "hedgerow token create ci --role operator --expires 90d",
    "hedgerow token list",
    "hedgerow token revoke ci",
    "hedgerow token revoke ci --delete-keys",
    "hedgerow audit --target db --limit 20",
    "hedgerow shard list",
    "hedgerow shard split 2",
    "hedgerow completions bash > /etc/bash_completion.d/hedgerow",
    "hedgerow jepsen run --workload block --nemesis kill,partition --time 120",
    "hedgerow jepsen check --model cas-register history.edn",
    "hedgerow jepsen page --model cas-register history.edn --out history.html",
    "hedgerow jepsen serve",
    "hedgerow jepsen convert --to edn jepsen.log",
];

/// The examples that run the command at `path`, such as `hedgerow disk`, or a command below it.
pub(crate) fn examples_of(path: &str) -> impl Iterator<Item = &'static str> {
    EXAMPLES.iter().copied().filter(move |example| {
        let rest = example.split_once(path).map(|(_, rest)| rest);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    })
}

/// Ends the help of `command`, which `path` names, with its examples.
pub(super) fn add(command: Command, path: &str) -> Command {
    let mut examples = Vec::from_iter(examples_of(path));
    if command.has_subcommands() {
        examples.truncate(OVERVIEW_EXAMPLES_MAX);
    }
    let heading = match examples.len() {
        0 => return command,
        1 => "Example",
        _ => "Examples",
    };
    let own = command.get_after_help().map(|text| format!("{text}\n\n"));
    let (own, examples) = (own.unwrap_or_default(), examples.join("\n  "));
    command.after_help(format!("{own}{heading}:\n  {examples}"))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::command_tree::{build, parse};

    /// The words that a shell passes to `hedgerow`, up to a pipe or a redirection.
    fn arguments(example: &str) -> Vec<OsString> {
        let start = example.find("hedgerow ").expect(example);
        let mut is_quoted = false;
        let words = example[start..].split(|c| {
            is_quoted ^= c == '\'';
            c == ' ' && !is_quoted
        });
        let words = words.take_while(|word| !["|", "<", ">"].contains(word));
        words.map(|word| word.trim_matches('\'').into()).collect()
    }

    /// The paths of `command` and of the listed commands below it whose help has no example.
    fn without_example(command: &Command, path: &str) -> Vec<String> {
        let help = command.get_after_help().map(ToString::to_string);
        let has_one = help.is_some_and(|help| help.contains("Example") && help.contains(path));
        let mut paths = Vec::from_iter((!has_one).then(|| path.to_owned()));
        for below in command.get_subcommands().filter(|it| !it.is_hide_set()) {
            let path = format!("{path} {}", below.get_name());
            paths.extend(without_example(below, &path));
        }
        paths
    }

    #[test]
    fn every_command_has_an_example() {
        assert_eq!(without_example(&build(), "hedgerow"), [""; 0]);
    }

    #[test]
    fn every_example_parses() {
        let scenarios = crate::mirror::SCENARIOS.lines().skip(1);
        let failure = |example| Some(format!("{example}\n{}", parse(arguments(example)).err()?));
        let examples = EXAMPLES.iter().copied().chain(scenarios);
        let failures = Vec::from_iter(examples.filter_map(failure));
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }

    #[test]
    fn a_command_does_not_take_the_examples_of_one_with_a_longer_name() {
        let examples = Vec::from_iter(examples_of("hedgerow share export"));
        assert_eq!(examples, ["hedgerow share export files 10.0.1.0/24,ro"]);
    }
}
