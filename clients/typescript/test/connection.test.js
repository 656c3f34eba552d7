import assert from "node:assert/strict";
import { test } from "node:test";
import { Call } from "../dist/transport/call.js";
import { Connection } from "../dist/transport/connection.js";
import { serve } from "./support/serve.js";
import { until } from "./support/until.js";

test("abort_every_call_before_its_try_times_out_leaves_a_frozen_node", async (t) => {
  const frozen = await serve(t, () => undefined);
  const healthy = await serve(t, (_, response) => response.end('{"node":"healthy"}'));
  const connection = new Connection({ nodes: [frozen, healthy], tls: false });
  t.after(() => connection.close());
  const send = () => connection.send(new Call("GET", "/v1/queues"), Infinity, AbortSignal.timeout(500));
  assert.deepEqual(await until(() => send().catch(() => undefined)), { node: "healthy" });
});

/** Returns a function that sends a write to a node that rejects every request and closes the connection. */
async function refusedWrite(t, status, error, config = {}) {
  const node = await serve(t, (_, response) => {
    response.writeHead(status, { connection: "upgrade, close" }).end(JSON.stringify({ error }));
  });
  const connection = new Connection({ nodes: [node], tls: false, ...config });
  t.after(() => connection.close());
  return () => connection.send(new Call("POST", "/v1/jobs", { body: "{}" }), Infinity);
}

test("write_without_tls_is_refused_every_time_and_names_the_ca_settings", async (t) => {
  const write = await refusedWrite(t, 426, { code: "tls_required", message: "use https://" });
  const expected = { code: "tls_required", message: /RAFTQ_CA or the caFile option/ };
  await assert.rejects(write(), expected);
  await assert.rejects(write(), expected);
});

test("write_without_token_names_the_token_settings", async (t) => {
  const error = { code: "unauthorized", message: "use `raftq login`", details: { reason: "no_token" } };
  const write = await refusedWrite(t, 401, error);
  await assert.rejects(write(), { ...error, message: /^this cluster requires a token; set RAFTQ_TOKEN_FILE.*option$/ });
});

test("write_with_invalid_token_keeps_the_diagnosis", async (t) => {
  const error = { code: "unauthorized", message: "the token was revoked", details: { reason: "revoked" } };
  const write = await refusedWrite(t, 401, error, { token: "secret" });
  await assert.rejects(write(), error);
});
