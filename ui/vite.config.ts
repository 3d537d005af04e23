// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { defineConfig } from 'vite';

// Relative URLs let the UI work under any path prefix.
export default defineConfig({
  base: './',
  build: {
    outDir: 'embedded/dist',
    emptyOutDir: true,
    target: 'es2022',
    // Emit assets as files, because the Content-Security-Policy restricts inline content.
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
  },
  server: { proxy: { '^/(api|version|metrics|-)(/|$)': 'http://127.0.0.1:9090' } },
});
