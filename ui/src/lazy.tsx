// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Loads code on demand. Every import() of the UI goes through useLazy, so that a failed download
// is never silent.
import { useEffect, useState } from 'preact/hooks';
import { Notice } from './components';

/**
 * The outcome of each download. A failure lasts until the document is reloaded, because a second
 * import() can succeed without the style sheet that the first has failed to fetch.
 */
const downloads = new Map<() => Promise<unknown>, Promise<unknown>>();

/** Returns the module that load imports, once it has arrived. load must be a constant. */
export function useLazy<T>(load: () => Promise<T>): { module?: T; failed?: boolean } {
  const [state, setState] = useState({});
  useEffect(() => {
    const download = downloads.get(load) ?? load();
    downloads.set(load, download);
    download.then(
      (module) => setState({ module }),
      () => setState({ failed: true }),
    );
  }, [load]);
  return state;
}

/** Reports a failed download. The retry reloads the document, because an upgrade renames the files. */
export function LoadError({ subject }: { subject: string }) {
  return (
    <Notice tone="bad" title={`Error loading ${subject}`}>
      The connection may have failed, or the server may have been upgraded.{' '}
      <button type="button" class="link" onClick={() => location.reload()}>
        Reload the page to retry
      </button>
    </Notice>
  );
}
