import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { Worker } from "node:worker_threads";
import { Handoff } from "../dist/worker/handoff.js";

const TICKETS = 100_000;

/** Accepts each ticket as soon as the other thread has issued it, and responds with the tickets that it won. */
const SESSION = `
  const { parentPort, workerData: { url, memory, issued, count } } = require("node:worker_threads");
  import(url).then(({ Handoff }) => {
    const handoff = new Handoff(memory);
    const accepted = [];
    parentPort.postMessage("ready");
    for (let ticket = 1; ticket <= count; ticket += 1) {
      while (Atomics.load(issued, 0) < ticket);
      if (handoff.accept(ticket)) accepted.push(ticket);
    }
    parentPort.postMessage(accepted);
  });
`;

test("revoke_undecided_tickets_spares_accepted_and_later_tickets", () => {
  const memory = Handoff.allocate();
  const [keeper, session] = [new Handoff(memory), new Handoff(memory)];
  const [first, ...waiting] = [keeper.issue(), keeper.issue(), keeper.issue()];
  assert.equal(session.accept(first), true);
  assert.equal(keeper.revokeUndecided(), waiting[0]);
  assert.deepEqual(
    [...waiting, keeper.issue()].map((ticket) => session.accept(ticket)),
    [false, false, true],
  );
});

test("revoke_while_another_thread_accepts_decides_each_ticket_once", async () => {
  const memory = Handoff.allocate();
  const issued = new Int32Array(new SharedArrayBuffer(4));
  const url = new URL("../dist/worker/handoff.js", import.meta.url).href;
  const session = new Worker(SESSION, { eval: true, workerData: { url, memory, issued, count: TICKETS } });
  await once(session, "message");

  const keeper = new Handoff(memory);
  const revoked = [];
  for (let n = 1; n <= TICKETS; n += 1) {
    Atomics.store(issued, 0, keeper.issue());
    if (n % 7 === 0) for (let ticket = keeper.revokeUndecided(); ticket <= n; ticket += 1) revoked.push(ticket);
  }
  const [accepted] = await once(session, "message");
  assert.equal(accepted.length + revoked.length, TICKETS);
  assert.equal(new Set([...accepted, ...revoked]).size, TICKETS);
});
