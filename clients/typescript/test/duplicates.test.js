import assert from "node:assert/strict";
import { test } from "node:test";
import { defineJob } from "raftq";
import { Api } from "../dist/api.js";
import { Submitter } from "../dist/submit/submitter.js";

const CASES = {
  submit_absorbed_by_failed_job_warns_once: { id: 7, failedHolders: [7], warnings: 1 },
  submit_absorbed_by_other_job_does_not_warn: { id: 8, warnings: 0 },
};

for (const [name, { id, failedHolders, warnings }] of Object.entries(CASES)) {
  test(name, async (t) => {
    const warn = t.mock.method(process, "emitWarning", () => undefined);
    const results = [{ ok: true, id, existed: true, outcome: "existing" }];
    const send = t.mock.fn(async () => ({ results, failed_holders: failedHolders }));
    const submitter = new Submitter(new Api({ send }, 60_000));
    const request = { definition: defineJob("mail"), payload: null, options: { unique: "ann" } };

    for (let count = 0; count < 2; count++) assert.equal((await submitter.submit(request, {})).id, id);
    assert.equal(send.mock.callCount(), 2);
    assert.equal(warn.mock.callCount(), warnings);
  });
}
