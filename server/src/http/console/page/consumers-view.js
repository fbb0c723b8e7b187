// The registered consumers of all partitions, the ones furthest behind first.

import { go } from './address.js';
import { make } from './dom.js';
import { Filters } from './filters.js';
import { Table } from './table.js';
import { count, number, span } from './words.js';

const COLUMNS = [
  { name: 'behind', width: '8em', isNumber: true, first: -1, title: 'Transactions that it has not applied', value: (row) => row.lag, show: (row) => number(row.lag) },
  { name: 'for', width: '7em', isNumber: true, first: -1, title: 'How long ago the oldest of them was committed', value: (row) => row.lag_seconds, show: (row) => (row.lag_seconds === undefined ? 'unknown' : span(row.lag_seconds)) },
  { name: 'consumer', width: 'minmax(10em, 3fr)', value: (row) => row.name },
  { name: 'log', isExtra: true, width: 'minmax(6em, 2fr)', value: (row) => row.log },
  { name: 'partition', width: '6em', isNumber: true, value: (row) => row.partition },
  { name: 'applied', isExtra: true, width: '9em', isNumber: true, first: -1, value: (row) => row.applied, show: (row) => number(row.applied) },
];

export class ConsumersView {
  name = 'consumers';
  title = 'Consumers';
  #count = make('output', 'quiet');
  #filters;
  #cluster;

  constructor() {
    this.table = new Table('Consumers', COLUMNS, ({ log, partition }) => go('partitions', { log, partition }));
    this.#filters = new Filters(this.table, 'Filter: a name, a log', () => this.update(this.#cluster));
    this.find = this.#filters.find;
    this.element = make('section', 'listing', make('div', 'tools', ...this.#filters.elements, this.#count), this.table.element);
  }

  show(parameters) {
    this.#filters.show(parameters);
  }

  update(cluster) {
    this.#cluster = cluster;
    this.#filters.update(cluster);
    this.table.set(cluster.consumers.filter(({ log }) => this.#filters.hasLog(log)));
    const { shown, all } = this.table;
    if (!cluster.isKnown) return;
    if (!all && !cluster.closed) {
      this.#count.textContent = 'No consumer is registered. What a registered one has not applied is not trimmed by age or size.';
      return;
    }
    const missing = cluster.closed ? '; those of closed partitions may be missing' : '';
    this.#count.textContent = `${shown < all ? `${number(shown)} of ` : ''}${count(all, 'registered consumer')}${missing}`;
  }

  close() {
    this.#filters.clearWords();
  }
}
