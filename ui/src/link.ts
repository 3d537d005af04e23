// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { parseInterval, parseTime } from './parse-time';

/**
 * Reads the parameters of a link. Each method returns undefined for a parameter that is missing or
 * invalid. The page then uses its default, and passes problems to LinkProblems.
 */
export class LinkReader {
  readonly problems: string[] = [];
  readonly #query: URLSearchParams;
  readonly #prefix: string;

  /** prefix is put before the name of each parameter. */
  constructor(query: URLSearchParams, prefix = '') {
    this.#query = query;
    this.#prefix = prefix;
  }

  text(name: string): string {
    return this.#query.get(this.#prefix + name) ?? '';
  }

  /** Returns a duration in milliseconds. */
  duration(name: string): number | undefined {
    const { ms, error } = parseInterval(this.text(name));
    return error ? this.#refuse(name, error) : ms;
  }

  /** Returns a time in Unix milliseconds. A time without an offset is in UTC. */
  time(name: string): number | undefined {
    const { ms, error } = parseTime(this.text(name), false);
    return error ? this.#refuse(name, error) : ms;
  }

  number(name: string): number | undefined {
    const text = this.text(name).trim();
    return text && isFinite(Number(text)) ? Number(text) : this.#refuse(name, 'is not a number');
  }

  choice<const T extends string>(name: string, options: readonly T[]): T | undefined {
    const text = this.text(name);
    return options.find((option) => option === text) ?? this.#refuse(name, `is not one of ${options.join(', ')}`);
  }

  #refuse(name: string, error: string): undefined {
    const text = this.text(name);
    if (text) this.problems.push(`${this.#prefix}${name}: "${text}" ${error}.`);
  }
}
