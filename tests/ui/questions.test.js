// Tests of the questions that dialogs ask before they save. `unit.test.js` imports this file.

import assert from "node:assert/strict";
import { test } from "node:test";
import { accessQuestion, accessValues } from "../../api/ui/dialogs/access-fields.js";
import { cutOffQuestion } from "../../api/ui/dialogs/cut-off.js";
import { exportRow } from "../../api/ui/dialogs/export-fields.js";
import { isWeaker, shrinkQuestion, together } from "../../api/ui/dialogs/questions.js";
import { checkSchedule } from "../../api/ui/dialogs/schedule-fields.js";

const HOSTS = ["iqn.x:a", "nqn.x:b", "10.0.0.1", "fe80::1"];

/** The values of a form before and after `edit`. */
function forms(rules, edit) {
  const before = { ...accessValues(), ...rules };
  return [before, { ...before, ...edit }];
}

/** The values of a share with one export, before and after `edit`. */
function exported(stored, edit) {
  const row = exportRow(stored);
  return forms({ exports: [row] }, { exports: [{ ...row, ...edit }] });
}

test("new rules name the hosts that they cut off, and those that must meet them", () => {
  const disk = { kind: "block", clients: HOSTS.map((name) => ({ name })) };
  const [iscsi, nvme, ...nbd] = HOSTS;
  for (const [edit, ended, atRisk] of [
    [{}, [], []],
    [{ chap: "one-way", user: "u", secret: "s" }, [nvme, ...nbd], [iscsi]],
    [{ nvme: "one-way", nvmeSecret: "s" }, [iscsi, ...nbd], [nvme]],
    [{ tls: "required" }, [iscsi, nvme], nbd],
    [{ initiators: "IQN.X:A" }, [nvme, ...nbd], []],
    [{ ranges: "10.0.0.0/8" }, [], HOSTS],
  ]) {
    const { warning = "" } = cutOffQuestion(disk, ...forms({ ranges: "any" }, edit));
    const named = (text = "") => HOSTS.filter((host) => text.includes(host));
    assert.deepEqual(warning.split("I/O that").concat("").slice(0, 2).map(named), [ended, atRisk]);
  }
  assert.equal(cutOffQuestion(disk, ...forms({ ranges: "::1" }, { ranges: "::1 ::2" })), false);
  const unused = { kind: "block", clients: [] };
  assert.equal(cutOffQuestion(unused, ...forms({ ranges: "any" }, { tls: "required" })), false);
});

test("rules that leave no protocol a host ask, also while nobody is connected", () => {
  const tls = { ranges: "any", tls: "required" };
  const ask = (edit) => cutOffQuestion({ kind: "block", clients: [] }, ...forms(tls, edit));
  assert.match(ask({ initiators: "iqn.x:a" }).warning, /No host can connect/);
  assert.equal(ask({ initiators: "iqn.x:a", hosts: "web-1" }), false);
});

test("an export that demands more asks while a host has the share mounted", () => {
  const share = { kind: "share", clients: [{ name: "10.0.0.1" }] };
  const asks = (edit) => Boolean(cutOffQuestion(share, ...exported({ clients: "*" }, edit)));
  const edits = [{ clients: "::1" }, { tls: "required" }, { access: "ro" }, { squash: "all" }];
  assert.deepEqual(edits.map(asks), [true, true, true, false]);
});

test("more rights for every address ask, and so does dropping a login beside other rules", () => {
  const warning = (values) => accessQuestion("share", ...values).warning;
  const readOnly = (clients) => ({ clients, read_only: true });
  assert.match(warning(exported(readOnly("*"), { access: "rw" })), /change and delete files/);
  assert.match(warning(exported(readOnly("::/0"), { squash: "none" })), /act as root/);
  assert.equal(warning(exported(readOnly("::1"), { access: "rw" })), undefined);
  const mutual = { clients: "::1", tls: "mutual" };
  assert.match(warning(exported(mutual, { tls: "required" })), /of any name/);
  assert.match(warning(exported(mutual, { tls: "optional" })), /without TLS/);
  const chap = { ranges: "::1", chap: "one-way" };
  assert.match(warning(forms(chap, { chap: "off" })), /without a login/);
});

test("fewer copies, or a code that survives fewer failures, lower the redundancy", () => {
  const policy = (text) => ({ copies: text[0], erasure: text.slice(2) || "off" });
  const lowers = (after) => isWeaker(policy("3"), policy(after));
  assert.deepEqual(["2", "3 2+1", "3 4+2", "4"].map(lowers), [true, true, false, false]);
});

test("a revert asks only if it shrinks, and several questions become one", () => {
  const disk = { name: "db", kind: "block", size_bytes: 2 ** 30 };
  assert.equal(shrinkQuestion(disk, { size_bytes: 2 ** 30 }), false);
  const shrink = shrinkQuestion(disk, { size_bytes: 2 ** 26 });
  const both = together({ warning: "Mind.", label: "Go on" }, false, shrink);
  assert.equal(both.label, "Go on, and shrink it to 64 MiB");
  assert.match(both.warning, /^Mind\. The revert shrinks db from 1 GiB to 64 MiB/);
});

test("a schedule that the cluster would refuse is refused before an upload", () => {
  assert.throws(() => checkSchedule({ every_seconds: 0, keep_seconds: 9 }), /a second apart/);
  assert.throws(() => checkSchedule({ every_seconds: 9, keep_seconds: 8 }), /one interval/);
  checkSchedule({ every_seconds: 9, keep_seconds: 9 });
});
