import { setImmediate as nextTurn } from "node:timers/promises";

/** A transport whose calls stay pending until the test settles them. */
export class FakeTransport {
  sends = [];

  send(call, deadline) {
    return new Promise((resolve, reject) => {
      const jobs = JSON.parse(call.settings.body).jobs;
      const accept = () => resolve({ results: jobs.map((id) => ({ ok: true, id })) });
      this.sends.push({ call, deadline, jobs, accept, reject });
    });
  }

  /** Returns the jobs of each send so far, after the batcher has had the chance to flush. */
  async batches() {
    await nextTurn();
    return this.sends.map(({ jobs }) => jobs);
  }
}
