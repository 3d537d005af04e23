// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// ESLint has its own npm project, so that building the web UI does not install it, and because it
// needs an older TypeScript than the UI. Paths are relative to the root of the repository.

import js from "@eslint/js";
import globals from "globals";
import typescript from "typescript-eslint";

export default [
  { files: ["**/*.{js,jsx,cjs,mjs,ts,tsx,cts,mts}"], ...js.configs.recommended },
  ...typescript.configs.recommended,
  { ignores: ["ui/src/**"], languageOptions: { globals: globals.node } },
  // The UI tests pass functions to the browser.
  { files: ["ui/src/**", "test/ui/**"], languageOptions: { globals: globals.browser } },
];
