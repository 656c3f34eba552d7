/** Captures a job's payload and options, so that the caller can reuse those objects before the job is encoded. */

import { types } from "node:util";
import type { Dependency, JobOptions, JobRequest } from "./definition.js";
import { encodeJson, isRecord } from "./json.js";
import { invalid } from "./validate.js";

/** An object with `toJSON`, such as a `URL`, whose state can be private and is therefore not copied. */
export interface SharedObject {
  readonly value: object;
  readonly json: string | undefined;
}

/** Copies instead of encoding, because schemas and middleware must see the original types. */
export function captureRequest<Result>(request: JobRequest<Result>): JobRequest<Result> {
  const sharedObjects: SharedObject[] = [];
  try {
    const payload = copy(request.payload, sharedObjects);
    const options = copyOptions(request.options, sharedObjects);
    return { definition: request.definition, payload, options, sharedObjects };
  } catch {
    // The submission reports an invalid value, such as a cycle, as the failure of this one job.
    return request;
  }
}

/** Throws if a part of the request no longer has the value that it had when it was captured. */
export function checkUnchanged({ sharedObjects }: JobRequest): void {
  if (sharedObjects?.some(({ value, json }) => encodeIfValid(value) !== json)) {
    throw invalid("payload", "an object with toJSON has changed since with() was called; give each job its own object");
  }
}

function copyOptions(options: JobOptions, sharedObjects: SharedObject[]): JobOptions {
  const { dependsOn, onFailureJob, ...others } = options;
  const copied = copy(others, sharedObjects) as JobOptions;
  if (dependsOn) copied.dependsOn = dependsOn.map(copyDependency);
  if (onFailureJob !== undefined) copied.onFailureJob = onFailureJob;
  return copied;
}

/** Keeps the job or request itself, which a batch finds by its identity. */
function copyDependency(dependency: Dependency): Dependency {
  if (!isRecord(dependency) || !("job" in dependency || "group" in dependency)) return dependency;
  return { ...dependency, statuses: structuredClone(dependency.statuses) } as Dependency;
}

function copy(value: unknown, sharedObjects: SharedObject[]): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (types.isDate(value) && value.constructor.name === "Date") return new Date(value.getTime());
  if ("toJSON" in value && typeof value.toJSON === "function") {
    sharedObjects.push({ value, json: encodeIfValid(value) });
    return value;
  }
  if (Array.isArray(value)) return value.map((item) => copy(item, sharedObjects));
  // JSON cannot represent the other built-in classes, so the submission rejects them.
  if (Object.prototype.toString.call(value) !== "[object Object]") return value;

  const members: Record<string, unknown> = { ...value };
  for (const key of Object.keys(members)) members[key] = copy(members[key], sharedObjects);
  const prototype = Object.getPrototypeOf(value) as object | null;
  return prototype === Object.prototype ? members : Object.setPrototypeOf(members, prototype);
}

function encodeIfValid(value: object): string | undefined {
  try {
    return encodeJson(value, "payload");
  } catch {
    return undefined;
  }
}
