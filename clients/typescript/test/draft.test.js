/** Tests how the options of a submission are encoded. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { defineJob } from "raftq";
import { createDraft, encodeDraft } from "../dist/submit/draft.js";
import { encodeSleep } from "../dist/workflow/encode.js";

test("encode_backoff_with_a_base_above_its_cap_is_rejected", () => {
  const draft = createDraft(defineJob("remind", { backoff: { baseMs: 2_000, capMs: 1_000 } }).with(null));
  assert.throws(() => encodeDraft(draft), { code: "invalid", message: /at most capMs/ });
});

test("encode_negative_delay_makes_the_job_due_at_once", () => {
  const draft = createDraft(defineJob("remind").with(null, { delayMs: -5 }));
  assert.equal(JSON.parse(encodeDraft(draft)).delay_ms, 0);
});

test("encode_temporal_values_gives_milliseconds", () => {
  const instant = Temporal.Instant.fromEpochMilliseconds(7);
  const startOf = (runAt) => JSON.parse(encodeDraft(createDraft(defineJob("remind").with(null, { runAt })))).run_at_ms;

  assert.deepEqual([instant, instant.toZonedDateTimeISO("Europe/Berlin")].map(startOf), [7, 7]);
  assert.throws(() => startOf(Temporal.PlainDate.from("2026-01-02")), { code: "invalid" });
  assert.equal(encodeSleep("nap", Temporal.Duration.from({ days: 1, seconds: 1 })).sleepMs, 86_401_000);
  assert.throws(() => encodeSleep("nap", Temporal.Duration.from({ months: 1 })), { code: "invalid" });
});

test("with_reused_payload_and_options_keeps_the_values_of_each_call", () => {
  class Line {
    count = 0;
  }
  const order = { lines: [new Line()], due: new Date(0) };
  const options = { groups: [], dependsOn: [{ job: 1, statuses: "any" }] };

  const requests = [1, 2].map((number) => {
    order.lines[0].count = number;
    order.due.setTime(number);
    options.groups[0] = options.unique = `order-${number}`;
    options.dependsOn[0].job = number;
    return defineJob("ship").with(order, options);
  });

  const { args, unique, groups, depends } = JSON.parse(encodeDraft(createDraft(requests[0])));
  assert.deepEqual(args, { lines: [{ count: 1 }], due: "1970-01-01T00:00:00.001Z" });
  assert.deepEqual([unique, groups, depends[0][0]], ["order-1", ["order-1"], 1]);
  assert.deepEqual(requests[1].payload, order);
});

test("with_object_that_cannot_be_copied_is_rejected_only_after_a_change", () => {
  const url = new URL("https://example.org/?page=1");
  const request = defineJob("crawl").with({ url });
  assert.equal(createDraft(request).payload.url, url);

  url.searchParams.set("page", "2");

  assert.throws(() => createDraft(request), { code: "invalid", message: /has changed/ });
});

test("with_cyclic_payload_fails_when_it_is_encoded", () => {
  const payload = {};
  payload.self = payload;
  const draft = createDraft(defineJob("ship").with(payload));
  assert.throws(() => encodeDraft(draft), { code: "invalid", message: /circular/ });
});
