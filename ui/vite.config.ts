// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { readFileSync, readdirSync } from 'node:fs';
import { defineConfig, type Plugin } from 'vite';

// packageDirectory returns the directory of the npm package that a bundled module comes from. The
// bundler adds helpers of its own, whose IDs start with a zero byte.
function packageDirectory(id: string): string | undefined {
  const bundler = /^\0(vite|rolldown)\//.exec(id);
  if (bundler) return `${import.meta.dirname}/node_modules/${bundler[1]}`;
  return /^.*\/node_modules\/(@[^/]+\/)?[^/]+/.exec(id.replace('\0', ''))?.[0];
}

function describePackage(directory: string) {
  const read = (name: string) => readFileSync(`${directory}/${name}`, 'utf8');
  const { name, version, license } = JSON.parse(read('package.json'));
  const names = readdirSync(directory).filter((file) => /^(licen[cs]e|copying|notice)/i.test(file));
  // Vite's file continues with the licenses of its own dependencies, which are not in our bundle.
  const ownText = (file: string) => read(file).split('\n# Licenses of bundled dependencies')[0];
  return { name, version, license, files: names.sort().map((file) => ({ name: file, text: ownText(file) })) };
}

// bundledLicenses writes licenses.json, from which deploy/release generates the license files and
// the SBOM. Vite's option build.license omits NOTICE files and the bundler's helpers.
const bundledLicenses: Plugin = {
  name: 'bundled-licenses',
  generateBundle(_, bundle) {
    const modules = Object.values(bundle).flatMap((file) => (file.type === 'chunk' ? file.moduleIds : []));
    const directories = new Set(modules.flatMap((id) => packageDirectory(id) ?? []));
    const source = JSON.stringify([...directories].sort().map(describePackage));
    this.emitFile({ type: 'asset', fileName: 'licenses.json', source });
  },
};

// Relative URLs let the UI work under any path prefix.
export default defineConfig({
  base: './',
  plugins: [bundledLicenses],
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
