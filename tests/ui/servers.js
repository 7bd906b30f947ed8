// A secured cluster of two nodes, with the identity provider and the mail server that it uses.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, mkdirSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import Provider from "oidc-provider";
import { SMTPServer } from "smtp-server";

const { HEDGEROW: PROGRAM, HEDGEROW_FOLDER: FOLDER } = process.env;
const GROUPS = { ann: ["staff", "storage"], bob: ["staff"], eve: ["sales"] };
const CLIENT_SECRET = "s3cret +/=%";
export const MAIL_PASSWORD = "p@ss: wörd";

export const file = (name) => join(FOLDER, name);
export const host = (node) => `127.3.${process.pid % 250}.${node}`;
export const origin = `https://${host(1)}:7480`;

/** Runs a command on the first server, where it finds the cluster by itself. */
export function hedgerow(line) {
  const env = { HEDGEROW_CONFIG: file("1/node.toml"), HOME: FOLDER };
  return execFileSync(PROGRAM, line.split(" "), { env, encoding: "utf8", cwd: FOLDER });
}

/** Returns the report as JSON text, whatever the exit code. */
export function doctor() {
  try {
    return hedgerow("doctor --json");
  } catch (error) {
    return error.stdout;
  }
}

async function listen(server, listener = server) {
  server.listen(0, "127.0.0.1");
  await once(listener, "listening");
  listener.unref();
  return `127.0.0.1:${listener.address().port}`;
}

/** Returns its issuer. A user's groups are only in its UserInfo, and any password will do. */
export async function startProvider() {
  const server = createServer();
  const issuer = `http://${await listen(server)}`;
  const client = { client_id: "hedgerow", client_secret: CLIENT_SECRET };
  const provider = new Provider(issuer, {
    clients: [{ ...client, redirect_uris: [`${origin}/oidc/callback`] }],
    claims: { profile: ["preferred_username", "groups"], email: ["email"] },
    pkce: { required: () => true },
    findAccount: (_, id) => ({
      accountId: id,
      claims: () => ({ sub: id, preferred_username: id, groups: GROUPS[id] }),
    }),
  });
  // Its sample pages would load a font from elsewhere.
  provider.use(async (context, next) => {
    if (context.path === "/favicon.ico") return void (context.status = 204);
    await next();
    if (typeof context.body === "string") context.body = context.body.replace(/@import.*/g, "");
  });
  server.on("request", provider.callback());
  return issuer;
}

/** Returns its address. It demands STARTTLS and a login, and adds each message to `inbox`. */
export function startMailServer(inbox) {
  const request = `req -x509 -newkey rsa:2048 -nodes -keyout mail.key -out mail.crt -subj /CN=mail
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE`;
  execFileSync("openssl", request.split(/\s+/), { cwd: FOLDER, stdio: "pipe" });
  const server = new SMTPServer({
    key: readFileSync(file("mail.key")),
    cert: readFileSync(file("mail.crt")),
    disableReverseLookup: true,
    onAuth: ({ password }, _, done) =>
      password === MAIL_PASSWORD ? done(null, { user: "cluster" }) : done(new Error("Not you")),
    onRcptTo: ({ address }, _, done) =>
      done(address.startsWith("left@") ? new Error("No such user") : null),
    onData: async (stream, { envelope }, done) => {
      const text = Buffer.concat(await stream.toArray()).toString();
      inbox.push({ to: envelope.rcptTo.map(({ address }) => address), text });
      done();
    },
  });
  return listen(server, server.server);
}

/** Returns the root of a machine with mock drives, which the packaged script has read. */
function mockDrives() {
  const source = (path) => fileURLToPath(new URL(`../../${path}`, import.meta.url));
  const root = file("machine");
  execFileSync("sh", [source("tests/fixtures/drives.sh"), root]);
  const env = {
    HEDGEROW_SYSTEM_ROOT: root,
    PATH: `${root}/bin:${process.env.PATH}`,
    RUNTIME_DIRECTORY: `${root}/run/hedgerow-smart`,
  };
  mkdirSync(env.RUNTIME_DIRECTORY);
  execFileSync("sh", [source("packaging/collect-smart")], { env });
  return root;
}

function startNode(node) {
  const env = { SSL_CERT_FILE: file("mail.crt") };
  if (node === 2) env.HEDGEROW_SYSTEM_ROOT = mockDrives();
  // The runner reports these logs after a failure, and searches them for panics.
  mkdirSync(file("logs"), { recursive: true });
  const log = openSync(file(`logs/node-${node}.log`), "a");
  const stdio = ["ignore", log, log];
  return spawn(PROGRAM, ["node", "--config", file(`${node}/node.toml`)], { env, stdio });
}

/** Adds each node's process to `nodes`. */
export function startCluster(issuer, nodes) {
  const layout = (node) =>
    `--name node-${node} --listen ${host(node)} --config ${node}/node.toml ` +
    `--data-directory ${file(`${node}/data`)} --pool pool-0:4GiB:flash`;
  hedgerow(`cluster init ${layout(1)}`);
  writeFileSync(file("1/oidc.secret"), `${CLIENT_SECRET}\r\n`);
  const section = `
    [api.oidc]
    issuer = "${issuer}"
    client_id = "hedgerow"
    client_secret_file = "oidc.secret"
    public_url = "${origin}/"
    roles = { staff = "viewer", storage = "admin" }`;
  appendFileSync(file("1/node.toml"), section);
  nodes.push(startNode(1));
  hedgerow("status --wait");
  const [token] = /hrj1_\S+/.exec(hedgerow("cluster join-token"));
  hedgerow(`cluster join ${token} ${layout(2)}`);
  nodes.push(startNode(2));
}
