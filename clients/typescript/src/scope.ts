/** Tells a handler's own code from the code of its steps and from the client's code. */

import { AsyncLocalStorage } from "node:async_hooks";
import type { StepAction } from "./workflow/action.js";
import type { HandlerScope } from "./workflow/unwinding.js";

/** Steps and handlers share one storage, because each storage adds a cost to every promise of the process. */
export const scope = new AsyncLocalStorage<HandlerScope | StepAction | undefined>();

/** Runs the client's code, which outlives the calling handler or step and must not count as its code. */
export function outsideHandler<T>(action: () => T): T {
  return scope.getStore() === undefined ? action() : scope.run(undefined, action);
}
