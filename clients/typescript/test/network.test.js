/** Proxies, names with several addresses, slow lookups and certificate chains. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import dns from "node:dns";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { defineJob, Raftq } from "raftq";
import { Call } from "../dist/transport/call.js";
import { Connection } from "../dist/transport/connection.js";
import { freePorts, HOST } from "./support/cluster.js";
import { listen, serve } from "./support/serve.js";
import { until } from "./support/until.js";

const task = defineJob("task");
const JOB = { id: 1, version: 1, status: "success", ops: [{ history: [], result: 7 }], outcome: { result: 7 } };
/** Serves as a job, a wait, a list of jobs and a group. */
const SUCCEEDED = JSON.stringify({ ...JOB, job: JOB, jobs: [JOB], settled: true, counts: { waiting: 0 } });

function connect(t, servers, options = {}) {
  const raftq = new Raftq({ servers, timeoutMs: 60_000, ...options });
  t.after(() => raftq.close());
  return raftq;
}

function respondWith(status, headers = {}) {
  return (_, response) => response.writeHead(status, headers).end("<h1>Proxy</h1>");
}

/** Responds like a node whose jobs have their payload as their ID. */
async function acceptJobs(request, response) {
  const { jobs } = JSON.parse(await text(request));
  response.end(JSON.stringify({ results: jobs.map(({ args }) => ({ ok: true, id: args.id })) }));
}

function resolveTo(t, ...addresses) {
  const entries = addresses.map((address) => ({ address, family: 4 }));
  const { lookup } = dns;
  return t.mock.method(dns, "lookup", (host, ...rest) =>
    host.endsWith(".test") ? rest.at(-1)(null, entries) : lookup(host, ...rest),
  );
}

const submit = async (raftq) => (await raftq.submit(task, { id: 1 })).id;

test("wait_with_gateway_errors_beyond_the_timeout_continues", async (t) => {
  const waits = [
    async (raftq) => assert.equal(await raftq.job(1).result(), 7),
    async (raftq) => assert.equal((await raftq.job(1).watch().next()).value.result, 7),
    async (raftq) => assert.equal((await raftq.group("g").wait()).settled, true),
  ];
  for (const wait of waits) {
    const statuses = [502, 502, 503, 504];
    const server = await serve(t, (request, response) =>
      statuses.length > 0 ? respondWith(statuses.shift())(request, response) : response.end(SUCCEEDED),
    );
    // With this timeout, every try is the last try of its call. The first call establishes the connection.
    const raftq = connect(t, server, { timeoutMs: 1 });
    await until(() =>
      raftq
        .job(1)
        .info()
        .catch((error) => error.code !== "unreachable"),
    );
    await wait(raftq);
  }
});

test("wait_without_ever_connecting_is_unreachable", async (t) => {
  const [port] = await freePorts(1);
  await assert.rejects(connect(t, `${HOST}:${port}`, { timeoutMs: 1 }).job(1).result(), { code: "unreachable" });
});

test("submit_with_a_foreign_response_uses_the_next_address", async (t) => {
  const healthy = await serve(t, acceptJobs);
  for (const status of [200, 301, 401, 404, 500]) {
    assert.equal(await submit(connect(t, [await serve(t, respondWith(status)), healthy])), 1);
  }
});

test("submit_with_only_foreign_responses_fails_with_the_last", async (t) => {
  const [forbidden, missing, broken] = await Promise.all(
    [403, 404, 500].map((status) => serve(t, respondWith(status))),
  );
  await assert.rejects(submit(connect(t, [forbidden, forbidden, missing])), {
    code: "unexpected_response",
    details: { status: 404 },
  });
  await assert.rejects(submit(connect(t, [broken, missing])), { code: "outcome_unknown" });
});

test("submit_with_a_foreign_response_from_the_leader_requests_forwarding", async (t) => {
  const redirect = respondWith(307, { location: `http://${await serve(t, respondWith(404))}/v1/jobs` });
  const follower = await serve(t, (request, response) =>
    (request.headers["raftq-forward"] === "1" ? acceptJobs : redirect)(request, response),
  );
  assert.equal(await submit(connect(t, follower)), 1);
});

test("submit_above_a_proxy_body_limit_splits_the_batch", async (t) => {
  const proxy = await serve(t, (request, response) =>
    (request.headers["content-length"] > 10_000 ? respondWith(413) : acceptJobs)(request, response),
  );
  const raftq = connect(t, proxy);
  const ids = Array.from({ length: 40 }, (_, index) => index + 1);
  const outcomes = ids.map((id) =>
    raftq.submit(task, { id, text: "x".repeat(id === 9 ? 20_000 : 1_000) }).then(
      (job) => job.id,
      (error) => error.code,
    ),
  );
  assert.deepEqual(await Promise.all(outcomes), ids.with(8, "too_large"));
});

for (const [problem, handler] of Object.entries({
  silent: () => undefined,
  foreign: respondWith(404),
  gateway: respondWith(502),
})) {
  test(`submit_to_a_name_with_a_${problem}_address_uses_its_next_address`, async (t) => {
    const port = await listen(t, http.createServer(handler), { host: HOST });
    const second = HOST.replace(/^127\.1/, "127.");
    await listen(t, http.createServer(acceptJobs), { host: second, port });
    resolveTo(t, HOST, second);
    assert.equal(await submit(connect(t, `node.test:${port}`)), 1);
  });
}

test("connect_with_a_stuck_or_failed_lookup_uses_the_prefetched_addresses", async (t) => {
  const port = await listen(
    t,
    http.createServer((_, response) => response.writeHead(200, { connection: "close" }).end("{}")),
  );
  const lookup = resolveTo(t, "127.0.0.1");
  const connection = new Connection({ nodes: [`node.test:${port}`], tls: false });
  t.after(() => connection.close());
  connection.prefetchAddresses();
  for (const broken of [(_host, _options, callback) => callback(new Error("no name server")), () => undefined]) {
    lookup.mock.mockImplementation(broken);
    for (let round = 0; round < 3; round += 1) {
      assert.deepEqual(await connection.send(new Call("GET", "/v1/queues"), performance.now() + 60_000), {});
    }
  }
});

test("connect_with_only_an_intermediate_ca_trusts_only_its_certificates", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "raftq-certificates-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const issue = (name, issuer, extension) => {
    const key = `-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ${name}.key`;
    const signer = issuer ? ` -CA ${issuer}.pem -CAkey ${issuer}.key` : "";
    const command = `req -x509 ${key} -subj /CN=${name} -addext ${extension} -out ${name}.pem${signer}`;
    execFileSync("openssl", command.split(" "), { cwd: directory, stdio: "pipe" });
    const [cert, privateKey] = ["pem", "key"].map((suffix) =>
      readFileSync(join(directory, `${name}.${suffix}`), "utf8"),
    );
    return { cert, key: privateKey };
  };

  issue("root", undefined, "keyUsage=keyCertSign");
  const [intermediate, sibling] = ["intermediate", "sibling"].map((name) =>
    issue(name, "root", "keyUsage=keyCertSign"),
  );
  const port = await listen(
    t,
    https.createServer(issue("node", "intermediate", "subjectAltName=IP:127.0.0.1"), acceptJobs),
  );

  assert.equal(await submit(connect(t, `127.0.0.1:${port}`, { ca: intermediate.cert })), 1);
  await assert.rejects(submit(connect(t, `127.0.0.1:${port}`, { ca: sibling.cert, timeoutMs: 1 })), {
    code: "unreachable",
  });
});
