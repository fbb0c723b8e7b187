// The filters above a table: words that a row must have, and a log. The address has them as `find` and `log`.

import { remember } from './address.js';
import { choose, make, select } from './dom.js';

export class Filters {
  find = Object.assign(make('input', ''), { type: 'search', ariaLabel: 'Only rows with these words' });
  #choice = Object.assign(select([]), { ariaLabel: 'Log' });
  elements = [this.find, this.#choice];
  /** The chosen log, or nothing for all logs. */
  log = '';
  #table;
  #changed;

  /** `changed` is called when the user has changed a filter. */
  constructor(table, placeholder, changed) {
    [this.#table, this.#changed, this.find.placeholder] = [table, changed, placeholder];
    this.find.addEventListener('input', () => this.#apply());
    this.find.addEventListener('keydown', (event) => event.key === 'Enter' && table.focus());
    this.#choice.addEventListener('input', () => {
      this.log = this.#choice.value;
      this.#apply();
    });
  }

  show(parameters) {
    [this.find.value, this.log] = [parameters.get('find') ?? '', parameters.get('log') ?? ''];
    this.#table.filter(this.find.value);
  }

  update(cluster) {
    choose(this.#choice, [['', 'all logs'], ...cluster.logs.map(({ log }) => [log, log])], this.log);
  }

  hasLog(log) {
    return !this.log || log === this.log;
  }

  clearWords() {
    this.find.value = '';
    this.#apply();
  }

  #apply() {
    remember({ log: this.log, find: this.find.value });
    this.#table.filter(this.find.value);
    this.#changed();
  }
}
