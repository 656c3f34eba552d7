// The output and log sections of the job panel.

import { ask, plain } from "./api.js";
import { h } from "./dom.js";
import { isRunning } from "./job-state.js";
import { isCommand } from "./job-text.js";
import { OutputView } from "./output-view.js";
import { files, written } from "./output.js";

export class JobOutput {
  /**
   * The memory that the running command uses, if its worker reports that.
   * @type {number | undefined}
   */
  liveMemoryMb;
  #stdout = new OutputView("Output", { hidesControlLines: true });
  #stderr = new OutputView("Standard error");
  #log = new OutputView("Log");
  #logSerial = 0;
  #placeholder = h("p.dim", { hidden: true });
  #stdoutTools;
  #stderrTools;

  /** @param {number} id */
  constructor(id) {
    this.#stdoutTools = written(id, "stdout");
    this.#stderrTools = written(id, "stderr");
    const parts = [this.#stdout, this.#stdoutTools, this.#stderr, this.#stderrTools, this.#log];
    this.node = h(
      "div",
      {},
      this.#placeholder,
      parts.map((part) => part.node),
    );
  }

  /** @param {Job} job */
  async refresh(job) {
    if (!job.ops.some((op) => op.history.length > 0) && !job.attempts) return;
    const [output, { log }] = await Promise.all([
      /** @type {Promise<OutputResponse>} */ (ask(`/v1/jobs/${job.id}/output?all=true`)),
      /** @type {Promise<LogResponse>} */ (ask(`/v1/jobs/${job.id}/log?after=${this.#logSerial}`)),
    ]);
    // An interrupted attempt passes its number on to the next attempt, so only the lease is unique.
    const attempt = String(output.lease ?? `${output.op}.${output.attempt}`);
    this.liveMemoryMb = output.ram_mb;
    this.#stdout.update(attempt, output.stdout ?? "", output.stdout_bytes ?? undefined);
    this.#stderr.update(attempt, output.stderr ?? "", output.stderr_bytes ?? undefined);
    if (!isRunning(job)) this.#stdout.finish();
    this.#stdoutTools.update(output, output.stdout_bytes);
    this.#stderrTools.update(output, output.stderr_bytes);

    const writesToFiles = job.ops.some((op) => files(op, job.id).length > 0);
    const expectsOutput = job.ops.some(({ kind }) => isCommand(kind)) && !writesToFiles;
    this.#placeholder.hidden = !expectsOutput || !this.#stdout.node.hidden || !this.#stderr.node.hidden;
    this.#placeholder.textContent = isRunning(job) ? "No output yet." : "The job produced no output.";

    if (log.length === 0) return;
    this.#log.append(log.map((line) => `${new Date(line.at).toLocaleTimeString()}  ${plain(line.text)}\n`).join(""));
    this.#logSerial = Math.max(...log.map((line) => line.serial));
  }
}
