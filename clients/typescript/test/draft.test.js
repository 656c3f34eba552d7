/** Tests how the options of a submission are encoded. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { defineJob } from "raftq";
import { createDraft, encodeDraft } from "../dist/submit/draft.js";

test("encode_backoff_with_a_base_above_its_cap_is_rejected", () => {
  const draft = createDraft(defineJob("remind", { backoff: { baseMs: 2_000, capMs: 1_000 } }).with(null));
  assert.throws(() => encodeDraft(draft), { code: "invalid", message: /at most capMs/ });
});

test("encode_negative_delay_makes_the_job_due_at_once", () => {
  const draft = createDraft(defineJob("remind").with(null, { delayMs: -5 }));
  assert.equal(JSON.parse(encodeDraft(draft)).delay_ms, 0);
});
