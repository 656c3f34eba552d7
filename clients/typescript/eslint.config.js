import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import globals from "globals";
import tseslint from "typescript-eslint";

const TIMER_GLOBALS = ["setTimeout", "clearTimeout", "setInterval", "setImmediate", "queueMicrotask", "performance"];

export default defineConfig(
  { ignores: ["build/", "dist/", "**/node_modules/"] },
  js.configs.recommended,
  { files: ["**/*.{js,mjs}"], languageOptions: { globals: globals.nodeBuiltin } },
  {
    files: ["src/**/*.ts", "conformance/**/*.ts"],
    extends: [tseslint.configs.recommendedTypeChecked],
    languageOptions: {
      parserOptions: { project: "tsconfig.json", tsconfigRootDir: import.meta.dirname },
    },
  },
  {
    // Fake timers replace these globals. src/timers.ts has the real functions.
    files: ["src/**/*.ts"],
    rules: {
      "no-restricted-globals": ["error", ...TIMER_GLOBALS],
    },
  },
  { files: ["**/*.cjs"], languageOptions: { globals: { ...globals.node, ...globals.jest } } },
  { files: ["test/**/*.{mts,cts}"], extends: [tseslint.configs.recommended] },
);
