// Tests of the UI's functions that need no browser.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { withCommands } from "../../api/ui/components/prose.js";
import { SIZE_UNITS, TIME_UNITS, quantity, valueOf } from "../../api/ui/components/quantity.js";
import {
  accessChange,
  accessQuestion,
  accessValues,
  handover,
} from "../../api/ui/dialogs/access-fields.js";
import { exportRow } from "../../api/ui/dialogs/export-fields.js";
import { scheduleOf, scheduleValues } from "../../api/ui/dialogs/schedule-fields.js";
import { path, problemOf, warningsOf } from "../../api/ui/lib/api.js";
import { withRule } from "../../api/ui/lib/bucket-rules.js";
import { changeEach } from "../../api/ui/lib/bulk.js";
import {
  atMost,
  bytes,
  duration,
  latency,
  plainWords,
  printable,
  sentence,
} from "../../api/ui/lib/format.js";
import { ailingDisks } from "../../api/ui/lib/health.js";
import {
  admittedUrls,
  hostCommands,
  mountCommands,
  nvmeCommands,
} from "../../api/ui/lib/host-commands.js";
import { dataRanges, foreignFormat } from "../../api/ui/lib/images.js";
import { DEFAULT_POLICY, policyName } from "../../api/ui/lib/labels.js";
import { nextLoss } from "../../api/ui/lib/next-loss.js";
import { folders } from "../../api/ui/lib/objects.js";
import "./questions.test.js";
import { dueTime, maintenanceEnd } from "../../api/ui/lib/planned.js";

const OPEN = {
  initiators: [],
  ip_ranges: [],
  chap_user: null,
  mutual_chap_user: null,
  exports: [],
  require_tls: false,
  hosts: [],
  has_nvme_secret: false,
  has_nvme_controller_secret: false,
};

test("a shell passes a CHAP user to iscsiadm unchanged, whatever its characters", () => {
  const user = "o'brien;$(echo)`echo`\"*\\";
  const [[, script]] = hostCommands("iscsi://[::1]:3260/iqn.x:db/0", { ...OPEN, chap_user: user });
  const printArguments = `iscsiadm() { printf '%s\\n' "$@"; }\n`;
  const words = execFileSync("sh", ["-c", printArguments + script], { encoding: "utf8" });
  for (const word of [user, "[::1]:3260", "iqn.x:db"]) assert.ok(words.split("\n").includes(word));
});

test("a key keeps its empty folders, and cannot disguise its ending", () => {
  const prefixes = folders("/a//b").map(({ prefix }) => prefix);
  assert.deepEqual(prefixes, ["/", "/a/", "/a//", "/a//b"]);
  assert.equal(printable("ü \u202egpj.exe\n"), String.raw`ü \u{202e}gpj.exe\u{a}`);
});

test("nbd-client gets an IPv6 address without brackets", () => {
  const [[, script]] = hostCommands("nbd://[fd00::1]:10809/db", OPEN);
  assert.match(script, /^nbd-client fd00::1 10809 \/dev\/nbd0 -name db$/m);
});

test("nvme connect is run for every portal, and gets an IPv6 address without brackets", () => {
  const script = nvmeCommands(["nvme://[fd00::1]:4420/nqn.x:d$b", "nvme://b:4421/nqn.x:d$b"]);
  const standIns =
    'modprobe() { :; }; grep() { :; }; nvme() { echo "$@"; }\n' +
    'getent() { echo "192.0.2.2 STREAM $2"; echo "192.0.2.2 DGRAM"; }\n';
  const printed = execFileSync("sh", ["-c", standIns + script], { encoding: "utf8" });
  const rest = "--nqn=nqn.x:d$b --reconnect-delay=1 --keep-alive-tmo=3 --ctrl-loss-tmo=-1";
  assert.deepEqual(printed.trim().split("\n"), [
    `connect --transport=tcp --traddr=fd00::1 --trsvcid=4420 ${rest}`,
    `connect --transport=tcp --traddr=192.0.2.2 --trsvcid=4421 ${rest}`,
  ]);
});

test("a large cluster gives the same four NVMe paths as `disk show`", () => {
  const urls = Array.from({ length: 9 }, (_, at) => `nvme://10.0.0.${at + 1}:4420/nqn.x:db`);
  const nodes = [...nvmeCommands(urls).matchAll(/traddr=10.0.0.(\d)/g)].map(([, node]) => +node);
  assert.deepEqual(nodes, [1, 2, 4, 6]);
});

test("mount gets an IPv6 address in brackets, and a port only if it is unusual", () => {
  const linux = (/** @type {string} */ url) => mountCommands(url)[0][1].split("\n")[1];
  assert.equal(linux("nfs://node-1:2049/a"), "mount -t nfs node-1:/a /mnt/a");
  assert.equal(linux("nfs://[fd00::1]:3049/a"), "mount -t nfs -o port=3049 '[fd00::1]:/a' /mnt/a");
});

test("editing other access rules keeps the stored CHAP secrets", () => {
  const before = accessValues({ ...OPEN, chap_user: "host", mutual_chap_user: "target" });
  const change = (/** @type {object} */ edit) => accessChange(before, { ...before, ...edit });
  assert.deepEqual(change({ ranges: "10.0.0.0/8, ::1\n" }), { ip_ranges: ["10.0.0.0/8", "::1"] });
  assert.deepEqual(change({ secret: "new" }), { chap: { user: "host", secret: "new" } });
  assert.deepEqual(change({ chap: "one-way" }), { mutual_chap: null });
});

test("editing other access rules keeps the NVMe secrets and every demand for TLS", () => {
  const exports = [{ clients: "*", tls: "mutual", hosts: ["a", "b"] }];
  const secrets = { has_nvme_secret: true, has_nvme_controller_secret: true };
  const before = accessValues({ ...OPEN, ...secrets, require_tls: true, hosts: ["a"], exports });
  const change = (/** @type {object} */ edit) => accessChange(before, { ...before, ...edit });
  assert.deepEqual(change({ ranges: "::1" }), { ip_ranges: ["::1"] });
  assert.deepEqual(change({ nvme: "one-way" }), { nvme_controller_secret: null });
  assert.deepEqual(change({ nvmeSecret: "DHHC-1:a: " }), { nvme_secret: "DHHC-1:a:" });
  assert.deepEqual(change({ hosts: "" }), { hosts: ["any"] });
  const [{ tls, hosts }] = change({ exports: [{ ...before.exports[0], access: "ro" }] }).exports;
  assert.deepEqual([tls, hosts], ["mutual", ["a", "b"]]);
});

test("a share that needs TLS is offered only over NFSv4", () => {
  const commands = mountCommands("nfs://node-1:3049/a", [{ clients: "*", tls: "mutual" }]);
  assert.deepEqual(commands, [
    ["Linux", "mkdir -p /mnt/a\nmount -t nfs -o xprtsec=mtls,port=3049 node-1:/a /mnt/a"],
  ]);
});

/** The label of the question that an edit of these rules leads to, and the request. */
function edited(rules, edit) {
  const before = accessValues({ ...OPEN, ...rules });
  const after = { ...before, ...edit };
  return [accessQuestion("block", before, after).label, accessChange(before, after)];
}

test("removing the last rule of any kind asks first, and then closes", () => {
  const masked = { ip_ranges: ["10.0.0.0/8"] };
  for (const [rules, edit, expected] of [
    [masked, { ranges: " \n," }, { ip_ranges: [] }],
    [{ ip_ranges: ["any"] }, { ranges: "" }, { ip_ranges: [] }],
    [{ initiators: ["iqn.x:a"] }, { initiators: "" }, { initiators: [] }],
    [{ chap_user: "host" }, { chap: "off" }, { chap: null }],
    [{ has_nvme_secret: true }, { nvme: "off" }, { nvme_secret: null }],
    [{ require_tls: true, hosts: ["a"] }, { tls: "optional" }, { require_tls: false }],
    [{ exports: [{ clients: "*" }] }, { exports: [] }, { exports: [] }],
    [{ ...masked, exports: [{ clients: "*" }] }, { exports: [] }, { exports: [] }],
  ]) {
    assert.deepEqual(edited(rules, edit), ["Close it to every host", expected]);
  }
});

test("emptying a list beside other rules asks first, and then says any", () => {
  const both = { ip_ranges: ["10.0.0.0/8"], initiators: ["iqn.x:a"] };
  for (const [rules, edit, expected] of [
    [both, { ranges: "" }, { ip_ranges: ["any"] }],
    [both, { initiators: "" }, { initiators: ["any"] }],
    [{ require_tls: true, hosts: ["a"] }, { hosts: "" }, { hosts: ["any"] }],
  ]) {
    assert.deepEqual(edited(rules, edit), ["Admit more hosts", expected]);
  }
  const named = { clients: "::1", tls: "mutual", hosts: ["a"] };
  const exports = [{ ...exportRow(named), hosts: "" }];
  assert.equal(edited({ exports: [named] }, { exports })[0], "Admit more hosts");
});

test("opening a disk to every host asks, and narrowing it does not", () => {
  const [masked, open] = [{ ip_ranges: ["10.0.0.0/8"] }, { ip_ranges: ["any"] }];
  for (const [rules, edit] of [
    [{}, { ranges: "any" }],
    [{}, { exports: [exportRow({ clients: "*" })] }],
    [masked, { ranges: "0.0.0.0/0" }],
    [{ initiators: ["iqn.x:a"] }, { initiators: "", ranges: "ANY" }],
    [{ ...masked, exports: [{ clients: "*" }] }, { ranges: "" }],
  ]) {
    assert.equal(edited(rules, edit)[0], "Open it to every host");
  }
  for (const rules of [{}, open]) {
    assert.deepEqual(edited(rules, {}), [undefined, {}]);
    assert.deepEqual(edited(rules, { ranges: "::1" }), [undefined, { ip_ranges: ["::1"] }]);
  }
});

test("an export keeps its source ports, and a new one leaves them to the cluster", () => {
  const rows = [true, false, undefined].map((insecure) => exportRow({ clients: "::1", insecure }));
  const sent = edited({}, { exports: rows })[1].exports.map(({ insecure }) => insecure);
  assert.deepEqual(sent, [true, false, undefined]);
});

test("a change of tenant says what becomes of the present access", () => {
  const says = (kind, rules, edit) => {
    const before = { ...accessValues({ ...OPEN, ...rules }), tenant: "acme" };
    return Object.keys(handover(kind, before, { ...before, tenant: "", ...edit })).join();
  };
  const masked = { ip_ranges: ["::1"] };
  assert.equal(says("block", masked), "keep_access");
  assert.equal(says("block", masked, { ranges: "" }), "drop_access");
  assert.equal(says("bucket", {}), "keep_access");
  assert.equal(says("bucket", {}, { dropsGrants: true }), "drop_access");
  assert.equal(says("block", {}) + says("block", masked, { tenant: "acme" }), "");
});

test("each Warning header is one text, whatever it quotes", () => {
  const headers = new Headers({ Warning: String.raw`299 - "a, 299 - \"b\" \u{fc}\\u{41}"` });
  headers.append("Warning", String.raw`299 - "it\'s\nheld"`);
  assert.deepEqual(warningsOf(headers), [String.raw`a, 299 - "b" ü\u{41}`, "it's held"]);
  assert.deepEqual(warningsOf(new Headers()), []);
});

test("an error does not name the root group", () => {
  const text = plainWords("outcome unknown in the root metadata group: timed out");
  assert.equal(text, "no answer from the cluster's metadata nodes: timed out");
});

test("a policy without a class is custom only if it differs from the default", () => {
  const name = (policy, rest) => policyName({ policy: { ...DEFAULT_POLICY, ...policy }, ...rest });
  assert.deepEqual(
    [name({}), name({ replication_factor: 2 }), name({}, { erasure: "2+1" })],
    ["Default", "Custom", "Custom"],
  );
  assert.equal(name({}, { class: "gold" }), "gold");
});

test("with a node down, the outlook says what one more loss does", () => {
  const verdict = (root, shard, down, missing) => {
    const nodes = [..."abcde"].map((name) => ({
      name,
      state: down.includes(name) ? "down" : "up",
      metadata_replicas: root.includes(name) + shard.includes(name),
    }));
    const status = { nodes, shards: [{ members: [...shard] }], silent_nodes: [] };
    return nextLoss({ ...status, under_replicated_bytes: missing })?.verdict;
  };
  assert.equal(verdict("abc", "abc", "", 0), undefined);
  assert.equal(verdict("abc", "abc", "c", 0), "Stops the cluster");
  assert.equal(verdict("abe", "abc", "e", 0), "Stops the cluster");
  assert.equal(verdict("abcde", "abcde", "e", 4096), "Can stop disks");
  assert.equal(verdict("abc", "abc", "e", 0), undefined);
});

test("each of several disks gets a result, and cancelling skips the rest", async () => {
  const cancel = new AbortController();
  const apply = async ({ name }) => {
    if (name === "refused") throw new Error("No.");
    if (name === "warned") cancel.abort();
    return { warnings: name === "warned" ? ["it was held"] : [] };
  };
  const change = { apply, done: "Done.", obstacle: ({ name }) => name === "kept" && "Protected." };
  const disks = ["refused", "kept", "plain", "warned", "late"].map((name) => ({ name }));
  const results = await changeEach(disks, change, cancel.signal);
  assert.deepEqual(
    results.map(({ text }) => text),
    ["No.", "Skipped. Protected.", "Done.", "Done. It was held.", "Skipped. You cancelled."],
  );
});

test("a size survives its field, and a fraction is rounded up to a block", () => {
  for (const size of [512, 2 ** 30 + 512, 3 * 2 ** 40, 2 ** 60]) {
    assert.equal(valueOf(quantity(size, SIZE_UNITS), 512), size);
  }
  assert.equal(valueOf({ amount: "1.1", unit: "MiB", units: SIZE_UNITS }, 4096), 282 * 4096);
});

test("a planned time is never shown as past", () => {
  const after = (minutes) => new Date(Date.now() + minutes * 60_000).toISOString();
  assert.deepEqual([dueTime(after(5)), dueTime(after(-5))], ["in 5 min", "now"]);
  assert.match(maintenanceEnd({ maintenance_ends_at: after(-5) }), /has reached its planned end/);
});

test("a schedule survives its fields", () => {
  const fortnight = { every_seconds: 86_400, keep_seconds: 14 * 86_400 };
  assert.equal(scheduleValues(fortnight).backup, "2w");
  for (const schedule of [null, fortnight, { every_seconds: 90, keep_seconds: 14 * 86_400 }]) {
    assert.deepEqual(scheduleOf(scheduleValues(schedule)), schedule);
  }
});

test("an import skips only zeros", () => {
  const unit = 64 * 1024;
  const piece = new Uint8Array(4 * unit + 512);
  assert.deepEqual(dataRanges(piece), []);
  for (const at of [unit, 3 * unit - 1, piece.length - 1]) piece[at] = 1;
  assert.deepEqual(dataRanges(piece), [
    [unit, 3 * unit],
    [4 * unit, piece.length],
  ]);
});

test("an import tells a qcow2 file from a raw image", async () => {
  assert.equal(await foreignFormat(new Blob(["QFI", Uint8Array.of(0xfb, 0)])), "qcow2");
  assert.equal(await foreignFormat(new Blob(["QFI"])), undefined);
  assert.equal(await foreignFormat(new Blob([new Uint8Array(257), "ustar\0"])), "tar or OVA");
});

test("a name cannot add to a path", () => {
  assert.equal(path`/disks/${"a/b?force=true"}/why`, "/disks/a%2Fb%3Fforce%3Dtrue/why");
});

test("figures have three digits and a unit", () => {
  assert.deepEqual([0, 1023, 1536, null].map(bytes), ["0 B", "1,023 B", "1.5 KiB", "–"]);
  assert.deepEqual([0.00025, 0.01234, 2].map(latency), ["250 µs", "12.3 ms", "2 s"]);
});

test("a rule that another user has changed is neither replaced nor removed", () => {
  const [seen, changed] = [1, 2].map((days) => ({ id: "old", days }));
  assert.throws(() => withRule([changed], seen, { id: "old", days: 3 }), /changed or removed/);
  assert.throws(() => withRule([changed], seen, undefined), /changed or removed/);
});

test("a host is offered only the protocols that the disk's initiators can use", () => {
  const urls = ["iscsi://a:3260/t/0", "nvme://a:4420/n"];
  const offered = (...initiators) => admittedUrls(urls, { ...OPEN, initiators });
  assert.deepEqual([offered(), offered("nqn.b", "iqn.a")], [urls, urls]);
  assert.deepEqual([offered("iqn.a"), offered("nqn.b")], [[urls[0]], [urls[1]]]);
  const commands = new Map(hostCommands(urls[0], { ...OPEN, initiators: ["nqn.b", "iqn.a"] }));
  assert.match(commands.get("QEMU"), /initiator-name=iqn\.a/);
});

test("a critical disk is named before a degraded one", () => {
  const disks = ["ok", "degraded", "critical"].map((health) => ({ health }));
  assert.deepEqual(ailingDisks(disks), [disks[2], disks[1]]);
});

test("a message keeps a name as it is, and loses the hints for other interfaces", () => {
  for (const text of ["db is backed up", "a is backed up", "disk has no copy", "data: 2 copies"]) {
    assert.equal(sentence(text), text);
  }
  const refusal = "disk db is in the trash (a, b): purge it (CLI: --purge) (REST: ?purge=true).";
  assert.equal(sentence(refusal), "Disk db is in the trash (a, b): purge it.");
  const [, code, rest] = withCommands("lower `capacity` (CLI: `hedgerow pool list`) first");
  assert.deepEqual([code.type, code.props.children, rest], ["code", "capacity", " first"]);
});

test("a malformed value is named in words", async () => {
  const problem = { field: "quota.size_bytes", detail: "quota.size_bytes: expected an integer" };
  const error = await problemOf(Response.json(problem, { status: 400 }));
  assert.equal(error.message, "Size: expected an integer");
});

test("a duration is not rounded to another one", () => {
  const texts = [59.6, 90, 3599, 5400, 86_400, 60 * 3600, 45.1 * 86_400].map(duration).join(", ");
  assert.equal(texts, "1 min, 1 min 30 s, 1 h, 1 h 30 min, 24 h, 2 days 12 h, 45 days");
  assert.equal(atMost(2.5 * 3600 + 1), "2 h 31 min");
});

test("a field shows an amount as it was typed", () => {
  for (const [amount, unit, units, step] of [
    ["0.01", "GiB", SIZE_UNITS, 1],
    ["0.01", "GiB", SIZE_UNITS, 4096],
    ["1536", "MiB", SIZE_UNITS, 512],
  ]) {
    const typed = { amount, unit, units };
    assert.deepEqual(quantity(valueOf(typed, step), units, step), typed);
  }
  assert.equal(valueOf({ amount: "1.1", unit: "hours", units: TIME_UNITS }), 3960);
});

test("a mirror's advice names the page's controls in place of their commands", () => {
  const advice =
    "run `hedgerow mirror demote db` and `hedgerow mirror resync db --full` here; " +
    "if ams is lost, run `hedgerow mirror promote db --force` here";
  const expected =
    "choose “Demote” and “Resync” with “Copy everything” here; " +
    "if ams is lost, choose “Promote” with “Force” here";
  assert.equal(plainWords(advice), expected);
});
