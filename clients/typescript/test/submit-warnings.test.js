/** A submission that will not do what it appears to do succeeds with one warning. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { defineJob } from "raftq";
import { Api } from "../dist/api.js";
import { createDraft, encodeDraft } from "../dist/submit/draft.js";
import { Submitter } from "../dist/submit/submitter.js";

const HOUR_MS = 3_600_000;

/** @type {Record<string, [Parameters<typeof defineJob>[1], string[]]>} */
const CASES = {
  submit_base_above_the_default_cap_warns: [{ backoff: { baseMs: 6 * HOUR_MS } }, ["backoff_above_cap"]],
  submit_cap_below_the_default_base_warns: [{ backoff: { capMs: 1_000 } }, ["backoff_above_cap"]],
  submit_base_equal_to_the_cap_does_not_warn: [{ backoff: { baseMs: HOUR_MS, capMs: HOUR_MS } }, []],
};

for (const [name, [options, expectedCodes]] of Object.entries(CASES)) {
  test(name, async (t) => {
    const warn = t.mock.method(process, "emitWarning", () => undefined);
    const submitter = new Submitter(new Api({ send: async () => ({ results: [{ ok: true, id: 7 }] }) }, 60_000));
    const request = defineJob("remind", options).with(new Date());

    for (let count = 0; count < 2; count++) assert.equal((await submitter.submit(request, {})).id, 7);
    const codes = warn.mock.calls.map((call) => call.arguments[1].code);
    assert.deepEqual(codes, expectedCodes);
  });
}

test("submit_with_limits_that_drop_a_declared_limit_warns_once", async (t) => {
  const warn = t.mock.method(process, "emitWarning", () => undefined);
  const submitter = new Submitter(new Api({ send: async () => ({ results: [{ ok: true, id: 7 }] }) }, 60_000));
  const sync = defineJob("sync", { limits: ["partner:5/s"] });

  for (const limits of [[], ["partner", "customer-1:2"]]) await submitter.submit(sync.with(null, { limits }), {});
  assert.equal(warn.mock.callCount(), 0);

  for (const limits of [["customer-1:2"], ["customer-2:2"]]) await submitter.submit(sync.with(null, { limits }), {});
  const codes = warn.mock.calls.map((call) => call.arguments[1].code);
  assert.deepEqual(codes, ["limit_dropped"]);
});

test("encode_negative_delay_makes_the_job_due_at_once", () => {
  const draft = createDraft(defineJob("remind").with(null, { delayMs: -5 }));
  assert.equal(JSON.parse(encodeDraft(draft)).delay_ms, 0);
});
