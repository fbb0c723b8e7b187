// Reads something from the node again and again, and knows whether its last answer is still current.

import { Unanswered } from './api.js';

/** An answer is out of date so many milliseconds after it was asked for. */
const CURRENT_FOR = 7000;
const SHORTEST_PAUSE = 2000;
/** A costly read is followed by a longer pause. */
const PAUSE_FACTOR = 2;
/** The cost of a read is the least of so many durations, so that an outage does not raise it. */
const DURATIONS = 3;

export class Poll {
  /** The last answer. */
  value;
  /** Why the last read failed, if it did. */
  error;
  /** When the last answer was asked for, or else when the first read began. */
  time;
  #read;
  #changed;
  #pause;
  #reading;
  #due = 0;
  #durations = Array(DURATIONS).fill(0);

  /**
   * `what` names the subject in messages. `read` gets an `AbortSignal`, and `changed` is called after each answer or
   * failure. `pause` gets the cost of a read, and returns the time until the next one, both in milliseconds.
   */
  constructor(what, read, changed = () => {}, pause = (cost) => Math.max(SHORTEST_PAUSE, PAUSE_FACTOR * cost)) {
    [this.what, this.#read, this.#changed, this.#pause] = [what, read, changed, pause];
  }

  /** Whether the last read has failed, or no answer has come for too long. */
  get isOld() {
    return this.error !== undefined || Date.now() - this.time > CURRENT_FOR;
  }

  /** Starts a read if one is due. */
  async run() {
    if (this.#reading || performance.now() < this.#due) return;
    const reading = (this.#reading = new AbortController());
    const [time, began] = [Date.now(), performance.now()];
    this.time ??= time;
    const [{ value, reason: error }] = await Promise.allSettled([this.#read(reading.signal)]);
    if (reading.signal.aborted) return;
    // A read may consist of several requests, of which only one has failed.
    reading.abort();
    [this.#reading, this.error] = [undefined, error];
    if (!error) {
      [this.value, this.time] = [value, time];
      this.#durations = [performance.now() - began, ...this.#durations.slice(0, -1)];
    }
    this.#changed();
    this.#due = performance.now() + this.#pause(error ? 0 : Math.min(...this.#durations));
    if (error && !(error instanceof Unanswered)) throw error;
  }

  /** Drops a read in flight, and makes the next one due. */
  again() {
    this.#reading?.abort();
    [this.#reading, this.#due] = [undefined, 0];
  }

  /** The same, and forgets the last answer. */
  reset() {
    this.again();
    this.value = this.error = this.time = undefined;
  }
}
