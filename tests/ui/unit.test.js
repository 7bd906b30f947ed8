// Tests of the UI's functions that need no browser.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { SIZE_UNITS, quantity, valueOf } from "../../api/ui/components/quantity.js";
import { accessChange, accessValues } from "../../api/ui/dialogs/access-fields.js";
import { scheduleOf, scheduleValues } from "../../api/ui/dialogs/schedule-fields.js";
import { path } from "../../api/ui/lib/api.js";
import { withRule } from "../../api/ui/lib/bucket-rules.js";
import { bytes, latency, printable } from "../../api/ui/lib/format.js";
import { hostCommands, mountCommands, nvmeCommands } from "../../api/ui/lib/host-commands.js";
import { dataRanges, foreignFormat } from "../../api/ui/lib/images.js";
import { folders } from "../../api/ui/lib/objects.js";

const OPEN = {
  initiators: [],
  ip_ranges: [],
  chap_user: null,
  mutual_chap_user: null,
  exports: [],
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

test("a size survives its field, and a fraction is rounded up to a block", () => {
  for (const size of [512, 2 ** 30 + 512, 3 * 2 ** 40, 2 ** 60]) {
    assert.equal(valueOf(quantity(size, SIZE_UNITS), 512), size);
  }
  assert.equal(valueOf({ amount: "1.1", unit: "MiB", units: SIZE_UNITS }, 4096), 282 * 4096);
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
