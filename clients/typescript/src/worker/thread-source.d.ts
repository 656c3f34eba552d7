/** `thread.ts` and its imports as one script, which `build.js` generates. Unlike a file, a string survives bundling. */
export declare const THREAD_SOURCE: string;
