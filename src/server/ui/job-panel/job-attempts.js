// The section of the job panel that lists the runs, each with its error and output.

import { number, urlOf } from "../shared/api.js";
import { capitalize, joined } from "../shared/controls.js";
import { duration, h, memory, when } from "../shared/dom.js";
import { icon } from "../shared/icons.js";
import { isRunning } from "../shared/job-state.js";
import { describeGpus, failureCause } from "../shared/job-text.js";
import { outputBlock } from "./output-view.js";
import { render } from "../shared/render.js";

const STREAMS = /** @type {const} */ ([
  ["stdout", "Output"],
  ["stderr", "Standard error"],
]);

export class JobAttempts {
  node = h("section", { hidden: true });
  /** @type {Map<string, boolean>} The attempts that the user expanded or collapsed. */
  #expanded = new Map();

  /** @param {Job} job */
  render(job) {
    const items = job.ops.flatMap((op) => op.history.map((attempt) => this.#item(job, op, attempt)));
    this.node.hidden = items.length === 0;
    render(this.node, h("h3", {}, "Runs"), h("ul.attempts", {}, items));
  }

  /**
   * @param {Job} job
   * @param {Op} op
   * @param {Attempt} attempt
   */
  #item(job, op, attempt) {
    const key = `${op.index}.${attempt.attempt}.${attempt.lease}`;
    const name = [job.ops.length > 1 && `op ${op.index}`, attempt.run ? `run ${attempt.run}` : "outcome"];
    const tone = attempt.fail_reason ? "failed" : "succeeded";
    const isLatest = attempt === op.history.at(-1);
    const error = attempt.fail_reason !== "signal" && attempt.error;
    // The panel's output section already shows the latest attempt.
    const isShownAbove = isLatest && job.ops.length === 1 && !isRunning(job);
    const streams = isShownAbove ? [] : STREAMS.filter(([stream]) => attempt[stream]);
    const isExpanded = this.#expanded.get(key) ?? isLatest;
    const onclick = () => {
      this.#expanded.set(key, !isExpanded);
      this.render(job);
    };
    const toggleLabel = `${isExpanded ? "Hide" : "Show"} ${streams.length > 0 ? "output" : "error"}`;
    return h(
      `li.${tone}`,
      { "data-key": key },
      icon(tone),
      h(
        "div",
        {},
        (Boolean(error) || streams.length > 0) &&
          h("button.quiet", { type: "button", "aria-expanded": String(isExpanded), onclick }, toggleLabel),
        h("b", {}, capitalize(name.filter(Boolean).join(", "))),
        `: ${attempt.fail_reason ? failureCause(attempt) : "succeeded"}`,
        h("p.dim", {}, joined(facts(attempt))),
        isExpanded && [
          error && outputBlock(error),
          streams.map(([stream, label]) => [
            h("p.stream", {}, label, " ", downloadLink(job, op, attempt, stream)),
            outputBlock(attempt[stream] ?? ""),
          ]),
        ],
      ),
    );
  }
}

/**
 * @param {Attempt} attempt
 * @returns {Content[]}
 */
function facts(attempt) {
  const { wall_ms: wallMs, started_at: startedAt, ended_at: endedAt } = attempt;
  const runMs = wallMs ?? (startedAt !== null && endedAt !== null ? endedAt - startedAt : null);
  return [
    attempt.process_started === false ? "did not start" : runMs !== null && duration(number(runMs)),
    attempt.peak_ram_mb ? memory(attempt.peak_ram_mb) : null,
    attempt.host ?? attempt.worker,
    describeGpus(attempt.gpus),
    when(endedAt ?? startedAt),
  ];
}

/**
 * The job's record has only the end of each stream.
 * @param {Job} job
 * @param {Op} op
 * @param {Attempt} attempt
 * @param {string} stream
 */
function downloadLink({ id }, op, { lease, attempt, run }, stream) {
  const selector = lease ? `lease=${lease}` : `op=${op.index}&attempt=${attempt}`;
  const href = urlOf(`/v1/jobs/${id}/output/${stream}?${selector}&partial=true`);
  return h("a", { href, download: `job-${id}-run-${run ?? attempt}-${stream}.txt` }, "Download");
}
