// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { clusterStatus } from './status';

/** Links to the current page on each other node that was reachable at the last poll. */
export function OtherNodes() {
  const { data, node } = clusterStatus.use();
  const others = data?.nodes.filter((n) => n.id !== node && n.http_address && n.role !== 'unreachable');
  if (!others?.length) return null;
  return (
    <>
      Open this page on{' '}
      {others.map((n, i) => (
        <span key={n.id}>
          {i > 0 && ' or '}
          <a href={`${location.protocol}//${n.http_address}${location.pathname}${location.search}`}>{n.id}</a>
        </span>
      ))}
      .
    </>
  );
}
