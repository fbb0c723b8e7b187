// Polls the workers of each log separately, so that an unavailable log does not hide the others.

import { ask, workersOf } from './api.js';
import { Poll } from './poll.js';

/** A browser opens only six connections to a node, and requests that wait for a partition must not take them all. */
const AT_ONCE = 4;
let running = 0;
const waiting = [];

async function askInTurn(path, signal) {
  if (running < AT_ONCE) running += 1;
  else await new Promise((resolve) => waiting.push(resolve));
  try {
    return await ask(path, undefined, { signal });
  } finally {
    if (waiting.length) waiting.shift()();
    else running -= 1;
  }
}

export class WorkerPolls {
  #polls = new Map();
  #describe;
  #changed;

  /** `describe` gets a worker and a function that reads a page of its jobs. A poll's value lists its results. */
  constructor(describe, changed) {
    [this.#describe, this.#changed] = [describe, changed];
  }

  get all() {
    return [...this.#polls.values()];
  }

  /** What `describe` has returned for all workers that were read. */
  get values() {
    return this.all.flatMap((poll) => poll.value ?? []);
  }

  /** Whether every log has a current answer. */
  get isComplete() {
    return this.all.every((poll) => poll.value && !poll.isOld);
  }

  /** Polls these logs from now on. */
  watch(logs) {
    for (const [log, poll] of this.#polls) if (!logs.includes(log)) poll.reset();
    const pollOf = (log) => this.#polls.get(log) ?? new Poll(`the workers of ${log}`, (signal) => this.#read(log, signal), this.#changed);
    this.#polls = new Map(logs.map((log) => [log, pollOf(log)]));
  }

  async #read(log, signal) {
    const { workers } = await askInTurn(workersOf(log), signal);
    const jobsOf = ({ name }) => (query) => askInTurn(`${workersOf(log)}/${encodeURIComponent(name)}/jobs?${new URLSearchParams(query)}`, signal);
    return Promise.all(workers.map((worker) => this.#describe({ ...worker, log }, jobsOf(worker))));
  }
}
