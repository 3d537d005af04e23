// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Finds the time at which a graph fails. The server's error does not name it, and the expression
// may be fine at the end of the range.
import { useLayoutEffect, useState } from 'preact/hooks';
import { APIError, call, message } from '../api';
import { firstFailingTime, gridOf, gridParams, type GraphRange, type Grid } from './steps';

export interface GraphFailure {
  error: string;
  time?: number; // The first step that fails, in Unix milliseconds, if one fails by itself.
}

async function findFailure(expr: string, range: GraphRange, signal: AbortSignal): Promise<GraphFailure | undefined> {
  const errorIn = (part: Grid) =>
    call('/query_range', { query: expr, ...gridParams(part), limit: 1 }, { method: 'POST', signal }).then(
      () => undefined,
      (e: unknown) => e,
    );
  // Explain finds an error at the end of the range by itself.
  const errorAtEnd = await errorIn({ start: range.end, step: range.step, count: 1 });
  if (errorAtEnd) return undefined;
  const grid = gridOf(expr, range);
  const error = await errorIn(grid);
  if (!error) return undefined;
  if (!dependsOnData(error)) return { error: message(error) };
  const time = await firstFailingTime(grid, async (part) => dependsOnData(await errorIn(part)));
  return { error: message(error), time };
}

const dependsOnData = (e: unknown) => e instanceof APIError && e.type === 'execution';

/** Looks for a failure before the end of a graph's range. A null expression is not evaluated. */
export function useGraphFailure(expr: string | null, range: GraphRange): { failure?: GraphFailure; searching?: boolean } {
  const [state, setState] = useState({});
  useLayoutEffect(() => {
    setState({ searching: expr !== null });
    if (expr === null) return;
    const ctl = new AbortController();
    void findFailure(expr, range, ctl.signal).then((failure) => ctl.signal.aborted || setState({ failure }));
    return () => ctl.abort();
  }, [expr, range.end, range.range, range.step]);
  return state;
}
