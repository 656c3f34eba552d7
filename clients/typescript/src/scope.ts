/** Tracks the running job, and tells its handler's own code from the code of its steps and from the client's code. */

import { AsyncLocalStorage } from "node:async_hooks";
import { RaftqError } from "./errors.js";
import type { Sender } from "./sender.js";
import type { StepAction } from "./workflow/action.js";
import type { HandlerScope } from "./workflow/unwinding.js";

interface Scope {
  sender: Sender | undefined;
  /** Undefined in middleware and in the client's code. */
  owner: HandlerScope | StepAction | undefined;
  /** Set while a handler is only being compared with its history. */
  isCheck?: boolean | undefined;
  /** Identifies the call of `onFailed` whose code is running. */
  hookCall?: symbol;
}

export const scope = new AsyncLocalStorage<Scope>();

export function currentOwner(): Scope["owner"] {
  return scope.getStore()?.owner;
}

/** Runs `action` as the code of `owner`, within the current job. */
export function runAs<T>(owner: Scope["owner"], action: () => T): T {
  const store = scope.getStore();
  return scope.run({ sender: store?.sender, owner, isCheck: store?.isCheck }, action);
}

/** Throws if the calling code must not send a write. A signal counts as a submission. */
export function checkWrite(isSubmission: boolean): void {
  const { owner, isCheck } = scope.getStore() ?? {};
  if (isSubmission && owner && "onSubmission" in owner) owner.onSubmission();
  if (isCheck) throw new RaftqError("unsupported", "cannot send a write while checking a replay; move it into a step");
}

/** Runs the client's code, which outlives the calling handler or step and must not count as its code. */
export function outsideHandler<T>(action: () => T): T {
  return currentOwner() === undefined ? action() : runAs(undefined, action);
}
