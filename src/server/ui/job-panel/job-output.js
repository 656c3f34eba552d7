// The output, stream and log sections of the job panel.

import { ask, plain } from "../shared/api.js";
import { h } from "../shared/dom.js";
import { isRunning } from "../shared/job-state.js";
import { isCommand } from "../shared/job-text.js";
import { OutputView } from "./output-view.js";
import { files, written } from "./output.js";
import { StreamView } from "./stream-view.js";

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
  #stream;

  /** @param {number} id */
  constructor(id) {
    this.#stdoutTools = written(id, "stdout");
    this.#stderrTools = written(id, "stderr");
    this.#stream = new StreamView(id);
    const parts = [this.#stdout, this.#stdoutTools, this.#stderr, this.#stderrTools, this.#stream, this.#log];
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
    const [output] = await Promise.all([
      /** @type {Promise<OutputResponse>} */ (ask(`/v1/jobs/${job.id}/output?all=true`)),
      this.#refreshLog(job),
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
  }

  /**
   * Reads as many pages as the job's log had, because a finished job is not refreshed again.
   * @param {Job} job
   */
  async #refreshLog(job) {
    do {
      /** @type {LogResponse} */
      const { log } = await ask(`/v1/jobs/${job.id}/log?after=${this.#logSerial}`);
      if (log.length === 0) return;

      // The log also has the stream's values, but without their steps and gaps.
      if (log.some(({ type }) => type === "value")) await this.#stream.refresh();
      const unread = log.filter(({ serial }) => serial > this.#logSerial);
      const lines = this.#stream.node.hidden ? unread : unread.filter(({ type }) => type !== "value");

      this.#log.append(
        lines.map((line) => `${new Date(line.at).toLocaleTimeString("en-GB")}  ${plain(line.text)}\n`).join(""),
      );
      this.#logSerial = unread.at(-1)?.serial ?? this.#logSerial;
    } while (this.#logSerial < job.log_serial);
  }
}
