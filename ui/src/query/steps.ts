// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The times at which a graph evaluates its expression.

/** The time range of a graph. All values are in milliseconds. */
export interface GraphRange {
  end: number;
  range: number;
  step: number;
}

/** The times of a range query: count times, step apart. All times are in milliseconds. */
export interface Grid {
  start: number;
  step: number;
  count: number;
}

/** The time axis of a graph. All values are in seconds. */
export interface Steps {
  from: number; // The start of the axis. The first point can be up to one step later.
  times: number[]; // The times of the points. The last one is the end of the axis.
  step: number; // The last interval can be shorter.
}

/** Reports whether the value of an expression at one step depends on the query's range or step. */
export const usesRange = (expr: string) => /\b(start|end|range|step)\s*\(\s*\)/i.test(expr);

/**
 * Returns the multiples of the step that lie in the range. If there are none, or if the expression
 * must be evaluated in one piece, the steps are counted back from the end instead.
 */
export function gridOf(expr: string, { end, range, step }: GraphRange): Grid {
  const from = end - range;
  const lastMultiple = Math.floor(end / step) * step;
  const last = usesRange(expr) || lastMultiple < from ? end : lastMultiple;
  const intervals = Math.floor((last - from) / step);
  return { start: last - intervals * step, step, count: intervals + 1 };
}

export const timeAt = (grid: Grid, index: number) => grid.start + index * grid.step;
export const lastTime = (grid: Grid) => timeAt(grid, grid.count - 1);

/** Returns the parameters of the range query for a grid. */
export const gridParams = (grid: Grid) => ({ start: grid.start / 1000, end: lastTime(grid) / 1000, step: grid.step / 1000 });

/** Returns the axis of a graph, which has a point at each time of the grid, and one at the end. */
export function stepsOf(grid: Grid, { end, range }: GraphRange): Steps {
  const times = Array.from({ length: grid.count }, (_, i) => timeAt(grid, i) / 1000);
  if (lastTime(grid) < end) times.push(end / 1000);
  return { from: (end - range) / 1000, times, step: grid.step / 1000 };
}

/** Returns the index of the point at time t. */
export function indexOf({ times, step }: Steps, t: number): number {
  return t === times.at(-1) ? times.length - 1 : Math.round((t - times[0]) / step);
}

/**
 * Bisects a failing grid, and returns the first time that fails by itself. Returns undefined if
 * only several steps together fail, as they do at a limit on samples. Each round halves the grid,
 * so all rounds together cost no more than the whole grid.
 */
export async function firstFailingTime(grid: Grid, fails: (part: Grid) => Promise<boolean>): Promise<number | undefined> {
  let rest = grid;
  while (rest.count > 1) {
    const half = Math.floor(rest.count / 2);
    const earlier = { ...rest, count: half };
    const later = { ...rest, start: timeAt(rest, half), count: rest.count - half };
    const failsEarlier = await fails(earlier);
    rest = failsEarlier ? earlier : later;
  }
  const failsAlone = await fails(rest);
  return failsAlone ? rest.start : undefined;
}
