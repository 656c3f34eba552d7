import assert from "node:assert/strict";
import { test } from "node:test";
import { OutcomeUnknownError } from "raftq";
import { Call } from "../dist/transport/call.js";
import { Connection } from "../dist/transport/connection.js";
import { describeError, summarizeError } from "../dist/worker/text.js";
import { serve } from "./support/serve.js";

class CardDeclined extends Error {}

test("summarize_error_names_the_real_exception_in_one_line", () => {
  const refused = new AggregateError([new Error("refused by ::1"), new Error("refused by 127.0.0.1")]);
  const cyclic = new Error("again");
  cyclic.cause = cyclic;
  for (const [thrown, summary] of [
    [new CardDeclined("no\r\n  funds\n"), "CardDeclined: no funds"],
    [new Error("a", { cause: new Error("b", { cause: new RangeError("c") }) }), "Error: a (caused by RangeError: c)"],
    [new Error("cannot save: disk full", { cause: new Error("disk full") }), "Error: cannot save: disk full"],
    [
      new TypeError("fetch failed", { cause: refused }),
      "TypeError: fetch failed (caused by AggregateError: Error: refused by ::1; Error: refused by 127.0.0.1)",
    ],
    [cyclic, "Error: again"],
    ["just\ntext", "just text"],
    [new Error("é".repeat(2_000)), `Error: ${"é".repeat(495)}...`],
  ]) {
    assert.equal(summarizeError(thrown), summary);
  }
  assert.match(describeError(refused), /Including: Error: refused by ::1\n[^]*Including: Error: refused by 127/);
});

test("lose_response_and_then_the_leader_does_not_claim_that_nothing_changed", async (t) => {
  let tries = 0;
  const node = await serve(t, (request, response) => {
    tries += 1;
    if (tries === 1) return request.socket.destroy();
    response.writeHead(401).end('{"error":{"code":"unauthorized","message":"nothing was changed"}}');
  });
  const connection = new Connection({ nodes: [node], tls: false });
  t.after(() => connection.close());

  const error = await connection.send(new Call("POST", "/v1/jobs", { body: "{}" }), Infinity).catch((error) => error);
  assert.ok(error instanceof OutcomeUnknownError);
  assert.doesNotMatch(error.message, /nothing was changed/);
  assert.equal(error.cause.code, "unauthorized");
});
