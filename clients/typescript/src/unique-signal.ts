/** Signals the job that has a unique key. */

import { randomUUID } from "node:crypto";
import type { Api } from "./api.js";
import type { JobRequest } from "./definition.js";
import { Job, type SignalOptions, type SignalRecipient, toRecipient } from "./job.js";
import { encodeJson } from "./json.js";
import type { Submitter } from "./submit/submitter.js";
import { Call } from "./transport/call.js";
import { checkOptionNames } from "./validate.js";
import type { WireSignalResult } from "./wire.js";

export interface UniqueSignalOptions<Result = unknown> extends SignalOptions {
  /** The job to submit under the unique key if no live job has that key. Without this option, the call throws `not_found`. */
  submit?: JobRequest<Result> | undefined;
}

export async function sendUniqueSignal<Result>(
  { api, submitter }: { api: Api; submitter: Submitter },
  { unique, name, value }: { unique: string; name: string; value: unknown },
  options: UniqueSignalOptions<Result>,
): Promise<SignalRecipient<Result>> {
  checkOptionNames(options, ["key", "submit", "signal"]);
  const { key = randomUUID(), submit, signal } = options;
  const fields = `${encodeJson({ unique, name, key }, "name").slice(0, -1)},"value":${encodeJson(value, "value")}`;

  const send = async (spec?: string): Promise<SignalRecipient<Result>> => {
    const call = new Call("POST", "/v1/signals", { body: `${fields}${spec ? `,"job":${spec}` : ""}}` });
    const response = await api.dispatch(call, signal);
    const { id, created } = response as { id: number; created: boolean };
    const outcome = created ? "created" : "existing";
    return toRecipient(new Job<Result>(api, id, { id, existed: !created, outcome }), response as WireSignalResult);
  };
  return submit ? submitter.prepareSubmission(submit, send) : api.track(send);
}
