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
