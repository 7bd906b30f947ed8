"""Checks every cell of docs/operations/disk-settings.md. `cargo xtask e2e settings` runs it.

A *subject* is a disk, share or bucket that has the examples of some rows. It has two snapshots:
`before` lacks the settings that can change, and `after` has all. That tells `kept` from `snapshot`.
"""

import re
import socket
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from botocore.exceptions import ClientError
from examples import APART, arguments, example_of, values, write_secrets
from sites import AWAY, CONVERGE_SECONDS, HOME, Disk, Refused, eventually, flags_of, warnings_in
from table import KINDS, ROWS

# Each with the rest of its arguments.
CREATE = {"disk": "1GiB", "share": "1GiB", "bucket": ""}
THREADS = 4
# The cells that have been compared, and what was wrong.
CHECKED, FAILURES = set(), []


def rows_of(kind):
    return [row for row in ROWS if kind in row.kinds]


def read(site, name, rows):
    return eventually(lambda: values(Disk(site, name), rows))


def create(site, kind, name, *flags):
    site.cli(kind, "create", name, CREATE[kind], *flags)
    return read(site, name, rows_of(kind))


def give(name, kind, rows):
    """Changes an existing disk. One command takes all flags, since some need each other."""
    commands = {}
    for row in rows:
        if not example_of(row).give:
            is_for_bucket = kind == "bucket" and row.flag in flags_of("bucket set")
            command = "bucket set" if is_for_bucket else "disk set"
            commands.setdefault(command, []).append(arguments(row, is_change=True))
    for command, flags in commands.items():
        HOME.cli(command, name, *flags)
    for row in rows:
        if action := example_of(row).give:
            eventually(lambda action=action: action(Disk(HOME, name)))


def is_named(row, warnings):
    name = re.escape(example_of(row).called or row.flag or row.key)
    return any(re.search(rf"{name}(?![\w-])", warning) for warning in warnings)


class Kind:
    """The values that a disk, share or bucket has by default, and as a standby."""

    def __init__(self, name):
        self.name, self.plain = name, f"plain-{name}"
        self.defaults = create(HOME, name, self.plain)
        self.of_peer = create(AWAY, name, self.plain, "--class standby --tenant guest")

    def subjects(self):
        rows = [row for row in rows_of(self.name) if row.key != "type" or self.name == "share"]
        # A bucket cannot be renamed, whatever its settings.
        own = [row.refusals for row in rows if row.kinds == (self.name,)]
        always = set.intersection(*own)
        groups = {}
        for row in rows:
            if not row.refusals - always:
                groups.setdefault("apart" if row.key in APART else "main", []).append(row)
            elif row.kinds[0] == self.name:
                # Its refusal would hide the cells of other rows. To save time, one kind has it.
                groups[re.sub("[._]", "-", row.key)] = [row]
        return [Subject(self, f"{self.name}-{name}", rows, always) for name, rows in groups.items()]

    def check_fixed_settings(self):
        rows = [row for row in rows_of(self.name) if not row.can_change]
        for row in rows:
            with suppress(Refused, ClientError):
                if action := example_of(row).give:
                    action(Disk(HOME, self.plain))
                else:
                    give(self.plain, self.name, [row])
        for row, value in read(HOME, self.plain, rows).items():
            if value != self.defaults[row]:
                FAILURES.append(f"{self.plain}: {row.key} cannot change, but became {value}")


class Subject:
    def __init__(self, kind, name, rows, always_refused):
        self.kind, self.name, self.rows = kind, name, rows
        self.refusals = always_refused.union(*(row.refusals for row in rows))
        self.snapshots, self.present = {}, {}

    def create(self):
        fixed = [row for row in self.rows if not row.can_change]
        flags, keys = [arguments(row) for row in fixed], {row.key for row in fixed}
        if "read_only" in keys:
            HOME.cli("disk clone", self.kind.plain, self.name, *flags)
        elif "location" in keys:
            disk = Disk(HOME, self.name)
            # It does not exist yet, and gets no tenant.
            disk.shown = {}
            example_of(fixed[0]).give(disk)
        else:
            command = "disk" if "type" in keys else self.kind.name
            HOME.cli(command, "create", self.name, CREATE[command], *flags)
        self.present = read(HOME, self.name, self.rows)
        self.take_snapshot("before")
        self.give_examples()
        self.take_snapshot("after")

    def take_snapshot(self, name):
        HOME.cli("snapshot create", self.name, name)
        self.snapshots[name] = self.present

    def lacks(self, row):
        unset = self.snapshots["before"] if row.can_change else self.kind.defaults
        return row.key != "type" and self.present[row] == unset[row]

    def give_examples(self):
        """Sets each setting that has its default, at first or after an operation."""
        if lacking := [row for row in self.rows if row.can_change and self.lacks(row)]:
            give(self.name, self.kind.name, lacking)
            self.present = read(HOME, self.name, self.rows)
        lacking = [row.key for row in self.rows if self.lacks(row)]
        assert not lacking, f"{self.name} shows the default after the example of {lacking}"

    def check_creation(self):
        """The command that creates a disk gives it what the commands that change one do."""
        command, name = f"{self.kind.name} create", f"{self.name}-at-once"
        rows = [row for row in self.rows if row.flag in flags_of(command)]
        if any(row.can_change for row in rows):
            HOME.cli(command, name, CREATE[self.kind.name], *map(arguments, rows))
            for row, value in read(HOME, name, rows).items():
                if value != self.present[row]:
                    FAILURES.append(f"{name}: {row.key} is {value}, not {self.present[row]}")

    def attempt(self, operation, *words):
        """The command's warnings; `None` if it is refused, as the table may demand."""
        try:
            warnings = list(warnings_in(HOME.cli(*words)))
        except Refused as refusal:
            if operation not in self.refusals:
                FAILURES.append(f"{self.name}, {operation}: {refusal}")
            CHECKED.update((row, operation) for row in self.rows if operation in row.refusals)
            return None
        if operation in self.refusals:
            FAILURES.append(f"{self.name}, {operation}: it was not refused")
        return warnings

    def fault(self, row, operation, value, snapshot):
        """What is wrong with the `value` of a result, if anything."""
        fate, original = row.fates[operation], self.present[row]
        # As its note says, a Swift ACL loses its Keystone roles even on request.
        if fate == "narrowed" or (row.key, fate) == ("swift_acls", "on request"):
            is_within = example_of(row).is_within(value, original)
            return None if is_within else f"{value} grants more than {original}"
        if (row.key, fate) == ("encryption", "peer"):
            # As the row's note says.
            return "it is not encrypted" if value == self.kind.defaults[row] else None
        if fate == "dropped" and row.key in ("access.ip_ranges", "access.exports"):
            # A standby is closed, although these clusters open new disks.
            return f"it is {value}, not empty" if value else None
        expected = {
            "kept": original,
            "on request": original,
            "refused": original,
            "snapshot": self.snapshots[snapshot][row],
            "dropped": self.kind.defaults[row],
            "peer": self.kind.of_peer[row],
            "given": "heir",
        }[fate]
        return None if value == expected else f"it is {value}, not {expected}"

    def is_lost(self, row, fate, value, snapshot):
        """Whether the command must name the setting."""
        # A bucket's own settings are copied from the snapshot, and `before` lacks them.
        had_it = snapshot == "after" or row.kinds != ("bucket",)
        return fate in ("dropped", "peer") and value != self.present[row] and had_it

    def compare(self, operation, result, warnings, snapshot="after"):
        """Checks the operation's column against `result`, a site and a name. Returns its values."""
        end = time.monotonic() + CONVERGE_SECONDS
        while True:
            found = read(*result, self.rows)
            faults = {row: self.fault(row, operation, found[row], snapshot) for row in found}
            # Only S3 and Swift may lag behind the command.
            if all(row.shown or not faults[row] for row in found) or time.monotonic() > end:
                break
            time.sleep(2)
        for row, value in found.items():
            fate, cell = row.fates[operation], f"{result[1]}: {row.key}, {operation}"
            if faults[row]:
                FAILURES.append(f"{cell} is not {fate}: {faults[row]}")
            elif self.is_lost(row, fate, value, snapshot) and not is_named(row, warnings):
                FAILURES.append(f"{cell}: no warning names it: {warnings}")
            CHECKED.add((row, operation))
        return found

    def copy(self):
        needs_both = any("snapshot" in row.fates.values() for row in self.rows)
        for snapshot in ["before", "after"] if needs_both else ["after"]:
            source, name = f"{self.name}@{snapshot}", f"{self.name}-{snapshot}"
            warnings = self.attempt("clone", "disk clone", source, f"{name}-clone")
            if warnings is not None:
                self.compare("clone", (HOME, f"{name}-clone"), warnings, snapshot)
            HOME.cli("backup create", source, f"./{name}")
            restore = f"backup restore ./{name} {self.name} {name}-restored"
            warnings = self.attempt("restore", restore)
            if warnings is not None:
                self.compare("restore", (HOME, f"{name}-restored"), warnings, snapshot)

    def change(self, operation, command, new_name=None, snapshot="after"):
        warnings = self.attempt(operation, command)
        if warnings is not None:
            self.name = new_name or self.name
            self.present = self.compare(operation, (HOME, self.name), warnings, snapshot)
            self.give_examples()

    def walk_at_home(self):
        self.create()
        self.check_creation()
        self.copy()
        self.change("revert", f"snapshot revert {self.name} before", snapshot="before")
        self.change("rename", f"disk rename {self.name} {self.name}-2", f"{self.name}-2")
        hand_over = f"disk set {self.name} --tenant heir"
        if any(row.fates["new tenant"] == "on request" for row in self.rows):
            with suppress(Refused):
                HOME.cli(hand_over)
                FAILURES.append(f"{self.name}: a new tenant needs no choice about access")
        self.change("new tenant", f"{hand_over} --keep-access")
        if "mirror" in self.refusals:
            self.attempt("mirror", "mirror create", self.name, "--to away")


def fail_over(subjects, pool):
    """One mirror takes all subjects. S3 and Swift serve a copy only after its promotion."""
    names = [subject.name for subject in subjects]
    answer = HOME.cli("mirror create", *names, "--name all --to away --every 1d --wait")
    warnings = list(warnings_in(answer))
    eventually(lambda: HOME.cli("mirror demote all"), Refused)
    AWAY.cli("mirror promote all")

    def compare(subject):
        own = [text for text in warnings if subject.name in re.findall(r"[\w-]+", text)]
        subject.compare("mirror", (AWAY, subject.name), own)

    list(pool.map(compare, subjects))


def prepare(webhook):
    write_secrets()
    for tenant in ["acme", "heir", "partner"]:
        HOME.cli("tenant create", tenant)
    HOME.cli("backup target add vault", str(Path("vault").resolve()))
    HOME.cli(f"destination set hook http://127.0.0.1:{webhook.getsockname()[1]}/")
    AWAY.cli("tenant create guest")
    AWAY.cli("class create standby --replication-factor 1 --max-iops 100")
    AWAY.cli("peer set home --class standby --tenant guest")


def main():
    # No object is written, so no event is sent, and nothing has to listen.
    with socket.socket() as webhook, ThreadPoolExecutor(THREADS) as pool:
        webhook.bind(("127.0.0.1", 0))
        prepare(webhook)
        kinds = list(pool.map(Kind, KINDS))
        list(pool.map(Kind.check_fixed_settings, kinds))
        subjects = [subject for kind in kinds for subject in kind.subjects()]
        # The subjects with the most rows take longest.
        subjects.sort(key=lambda subject: -len(subject.rows))
        walks = {subject: pool.submit(subject.walk_at_home) for subject in subjects}
        members = []
        for subject, walk in walks.items():
            if error := walk.exception():
                FAILURES.append(f"{subject.name}: {''.join(traceback.format_exception(error))}")
            elif "mirror" not in subject.refusals:
                members.append(subject)
        fail_over(members, pool)
    cells = [(row, operation) for row in ROWS for operation in row.fates]
    FAILURES.extend(f"{row.key}, {it}: not checked" for row, it in set(cells) - CHECKED)
    print(f"{len(cells)} cells on {len(subjects)} disks, shares and buckets")


if __name__ == "__main__":
    try:
        main()
    finally:
        print(*sorted(FAILURES), sep="\n", file=sys.stderr)
    sys.exit(1 if FAILURES else 0)
