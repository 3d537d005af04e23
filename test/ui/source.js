// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Imports modules of the UI that need neither a browser nor JSX. Node.js strips their types.
import { registerHooks } from 'node:module';

const root = new URL('../../ui/src/', import.meta.url).href;

// The UI's imports omit the extension, which its bundler adds.
registerHooks({
  resolve(specifier, context, next) {
    const isInsideUI = context.parentURL?.startsWith(root) && specifier.startsWith('.');
    return next(isInsideUI ? `${specifier}.ts` : specifier, context);
  },
});

/** Imports a module by its path below ui/src, such as "query/csv". */
export const source = (name) => import(`${root}${name}.ts`);
