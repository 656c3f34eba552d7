import assert from "node:assert/strict";
import { test } from "node:test";
import { defineJob } from "raftq";
import { Api } from "../dist/api.js";
import { Submitter } from "../dist/submit/submitter.js";

const CASES = {
  submit_new_job_reads_nothing: { outcome: "created", reads: 0, warnings: 0 },
  submit_with_explicit_keep_reads_nothing: { onConflict: "keep", reads: 0, warnings: 0 },
  submit_absorbed_by_failed_job_warns_once: { suspended: "failed", reads: 1, warnings: 1 },
  submit_absorbed_by_held_job_does_not_warn: { suspended: "on_hold", reads: 1, warnings: 0 },
  submit_with_failing_read_succeeds: { reads: 1, warnings: 0 },
};

for (const [name, { outcome = "existing", onConflict, suspended, reads, warnings }] of Object.entries(CASES)) {
  test(name, async (t) => {
    const warn = t.mock.method(process, "emitWarning", () => undefined);
    const read = t.mock.fn(() => (suspended ? { jobs: [{ suspended }] } : Promise.reject(new Error("unavailable"))));
    const results = [{ ok: true, id: 7, existed: outcome === "existing", outcome }];
    const submitter = new Submitter(new Api({ send: async (call) => (call.isWrite ? { results } : read()) }, 60_000));
    const request = { definition: defineJob("mail"), payload: null, options: { unique: "ann", onConflict } };

    for (let count = 0; count < 2; count++) assert.equal((await submitter.submit(request, {})).id, 7);
    assert.deepEqual([read.mock.callCount(), warn.mock.callCount()], [reads, warnings]);
  });
}
