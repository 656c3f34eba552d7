// The charts of a queue's page: throughput, run time and wait time, over the same intervals.

import { percent } from "./activity.js";
import { digits, duration, h } from "../shared/dom.js";
import { render } from "../shared/render.js";
import { TimeChart } from "../shared/time-chart.js";

const PERCENTILES = /** @type {const} */ (["p50", "p95", "p99"]);
/** The charts are a third of the page wide. */
const MAX_TIME_LABELS = 5;

/** @typedef {import("../shared/time-chart.js").ChartData} ChartData */
/** @typedef {Pick<ChartData, "intervals" | "hrefOf">} Timeline */

export class QueueCharts {
  #throughput = this.#panel("Throughput");
  #runTime = this.#panel("Run time");
  #waitTime = this.#panel("Wait time");
  node = h("div.queue-charts", {}, this.#throughput.node, this.#runTime.node, this.#waitTime.node);

  /**
   * @param {ActivitySeries} series
   * @param {Timeline} timeline
   * @param {import("./regressions.js").Regression[]} regressions
   */
  update(series, timeline, regressions) {
    const common = { ...timeline, maxTimeLabels: MAX_TIME_LABELS };
    const { succeeded, failed_attempts: failed } = series.summary;
    const [{ from, to }] = timeline.intervals;
    render(this.#throughput.caption, `attempts per ${duration(to - from)}`);
    render(
      this.#throughput.figures,
      figure("succeeded", "succeeded", digits(succeeded)),
      figure("failed", "failed", digits(failed)),
      figure("plain", "failure rate", succeeded + failed > 0 ? percent(failed / (succeeded + failed)) : "–"),
    );
    this.#throughput.chart.update({
      ...common,
      kind: "counts",
      series: [
        { label: "succeeded", tone: "succeeded", values: series.succeeded },
        { label: "failed", tone: "failed", values: series.failed_attempts },
      ],
      highlight: regressions.find(({ kind }) => kind === "failing"),
    });

    for (const [panel, field, tone] of /** @type {const} */ ([
      [this.#runTime, "run_ms", "running"],
      [this.#waitTime, "wait_ms", "waiting"],
    ])) {
      const summary = series.summary[field];
      render(panel.caption, "logarithmic scale");
      render(
        panel.figures,
        PERCENTILES.map((name) => figure(`${tone} ${name}`, name, optionalDuration(summary[name]))),
      );
      panel.chart.update({
        ...common,
        kind: "durations",
        series: PERCENTILES.map((name) => ({ label: name, tone: `${tone} ${name}`, values: series[field][name] })),
        highlight: regressions.find(({ kind }) => kind === "slower" && field === "run_ms"),
      });
    }
  }

  /** @param {string} title */
  #panel(title) {
    const chart = new TimeChart(title, (time) => {
      for (const panel of [this.#throughput, this.#runTime, this.#waitTime]) panel.chart.mark(time);
    });
    const [caption, figures] = [h("span.dim"), h("dl.chart-figures")];
    const header = h("header", {}, h("h3", {}, title), caption);
    return { chart, caption, figures, node: h("section", { "aria-label": title }, header, figures, chart.node) };
  }
}

/** @param {number | null} ms */
export function optionalDuration(ms) {
  return ms === null ? "–" : duration(ms);
}

/**
 * @param {string} tone
 * @param {string} label
 * @param {string} value
 */
function figure(tone, label, value) {
  return h("div", {}, h("dt", { class: tone }, label), h("dd", {}, value));
}
