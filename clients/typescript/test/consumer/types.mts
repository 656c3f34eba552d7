/** `package.test.js` compiles this file against the installed package. Each marked line must be rejected. */

import { defineJob, type PayloadSchema, Raftq } from "raftq";
import { startNode, TestRaftq } from "raftq/testing";
import { greet, welcome } from "./shared.cjs";

declare const dateSchema: PayloadSchema<string, Date>;

const raftq = new Raftq().use((_submission, next) => next());
const square = defineJob<{ n: number }, number>("square");
const remind = defineJob("remind", { schema: dateSchema }).returning<string>();

const [squared, reminded] = await raftq.submitAll([square.with({ n: 2 }), remind.with("2030-01-01")]);
export const results: [number, string] = [await squared.result(), await reminded.result()];
export const recorded: number | undefined = new TestRaftq().jobs(square)[0]?.payload.n;
raftq
  .worker()
  .handle(square, ({ n }) => n * n)
  .handle(remind, async (date) => date.toISOString());

raftq.worker().handle(defineJob("flow"), async (_, job) => {
  const numbers = await job.step("list", () => Promise.resolve([1, 2]));
  const requests = numbers.map((n) => square.with({ n }));
  const [squared, reminded] = await job.all("mixed", [square.with({ n: 2 }), remind.with("2030-01-01")]);
  // @ts-expect-error The child returns a number.
  (await job.child("single", square.with({ n: 2 }))) satisfies string;
  const squares = await job.all("squares", requests);
  (await job.step("book", async () => ({ id: 1 }), { undo: (booking) => booking?.id.toFixed() })).id satisfies number;
  // @ts-expect-error A step that has failed has no result.
  await job.child("undone", square.with({ n: 2 }), { undo: (result) => result.toFixed() });
  await job.all("all undone", requests, { undo: (results) => results satisfies (number | undefined)[] | undefined });
  // @ts-expect-error A child that has failed has no result.
  await job.all("some undone", requests, { undo: (results) => results?.map((result) => result.toFixed()) });
  const approved = await job.waitFor<boolean>("approval");
  const first = await job.race({ squared: job.child("fast", square.with({ n: 2 })), late: job.sleep("limit", 1_000) });
  if (first.winner === "squared") first.value satisfies number;
  // @ts-expect-error The sleep might have won.
  first.value satisfies number;
  return [squares, squared, reminded, approved] satisfies [number[], number, string, boolean];
});

export const greeting: string = await welcome((await startNode()).raftq);
raftq.worker().handle(greet, ({ name }) => name);
export const { paused } = await raftq.request<{ paused: boolean }>("GET", "/v1/queues");

defineJob<{ n: number; m: number }>("larger", { onFailureJob: square });
defineJob("inferred", { schema: dateSchema, onFailureJob: remind });
await raftq.submit(square, { n: 2 }, { onFailureJob: remind.with("2030-01-01") });
// @ts-expect-error The job that handles the failure needs more than this payload has.
defineJob<{ n?: number }>("smaller", { onFailureJob: square });
// @ts-expect-error The job that handles the failure expects another payload.
await raftq.submit(square, { n: 2 }, { onFailureJob: remind });

declare const database: { query(text: string, values?: unknown[]): Promise<{ rows: unknown[] }> };
(await (await raftq.submitIn(database, square, { n: 2 })).result()) satisfies number;
(await (await raftq.submitAllIn(database, [remind.with("2030-01-01")]))[0].result()) satisfies string;
// @ts-expect-error The payload has the wrong type.
await raftq.submitIn(database, square, { n: "2" });

// @ts-expect-error The status does not exist.
raftq.listJobs({ status: "done" });
// @ts-expect-error The payload has the wrong type.
await raftq.submit(square, { n: "2" });
// @ts-expect-error A submitter passes the schema's input type.
await raftq.submit(remind, new Date());
// @ts-expect-error The option does not exist.
await raftq.submit(square, { n: 2 }, { attempts: 3 });
// @ts-expect-error The handler returns the wrong type.
raftq.worker().handle(square, () => "4");
// @ts-expect-error The handler expects another payload.
raftq.worker().handle(square, (payload: { n: number; m: number }) => payload.m);
// @ts-expect-error The result has another type.
export const wrong: string = await (await raftq.submit(square, { n: 2 })).result();
// @ts-expect-error A schedule has only one kind of timing.
await raftq.schedules.set("both", square.with({ n: 2 }), { cron: "@daily", everyMs: 1_000 });
