/**
 * Makes `instanceof` recognize the instances of `type` from every copy of this package.
 *
 * A process has several copies if it loads both the ES module and the CommonJS build, or if two of its dependencies
 * install their own version. Copies can be of different versions, so `name` and the class's public fields are permanent.
 */
export function brand(type: { prototype: object }, name: string): void {
  const mark = Symbol.for(`raftq.${name}`);
  Object.defineProperty(type.prototype, mark, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      // Subclasses inherit this method, and must not match every instance of their parent.
      if (this !== type) return Function.prototype[Symbol.hasInstance].call(this, value);
      return typeof value === "object" && value !== null && mark in value;
    },
  });
}
