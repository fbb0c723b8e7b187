// A search of one or all partitions of a log. Each is searched backwards by itself, and goes on where it stopped.
import { ask, placeOf } from './api.js';

/** So many partitions are asked at a time. */
const AT_ONCE = 4;
/** No further partition is asked once so much is new. */
const ENOUGH = 500;

export class Search {
  /** What was found, of each partition the newest first. */
  rows = [];
  /** How the locks that were asked for are called, by their hashes. */
  names = {};
  /** The partitions that are not searched to their beginning, each with the place where it goes on. */
  pending;
  #log;
  #filter;
  #isDropped = false;

  /** `filter` has pairs of a parameter and its value. */
  constructor(log, partitions, upto, filter) {
    [this.#log, this.#filter] = [log, filter];
    this.pending = partitions.map((partition) => ({ partition, upto }));
  }

  /** Nobody wants the rest. */
  drop() {
    this.#isDropped = true;
  }

  /** Looks further back, and calls `found` with each answer. It fails with the first partition that does. */
  async advance(found) {
    const [waiting, enough] = [[...this.pending], this.rows.length + ENOUGH];
    const work = async () => {
      while (waiting.length && this.rows.length < enough && !this.#isDropped) {
        await this.#look(waiting.shift());
        if (!this.#isDropped) found();
      }
    };
    const ends = await Promise.allSettled(Array.from({ length: AT_ONCE }, work));
    const failed = ends.find((end) => end.status === 'rejected');
    if (failed) throw failed.reason;
  }

  async #look(place) {
    const { partition, upto } = place;
    const parameters = new URLSearchParams([...(upto ? [['upto', upto]] : []), ...this.#filter]);
    const answer = await ask(`${placeOf(this.#log, partition)}/search?${parameters}`);
    this.rows = this.rows.concat(answer.transactions.map((row) => ({ ...row, partition, key: `${partition}/${row.id}` })));
    Object.assign(this.names, answer.lock_names);
    this.pending = this.pending.filter((other) => other !== place);
    if (answer.searched !== 'none') this.pending.push({ partition, upto: answer.searched });
  }
}
