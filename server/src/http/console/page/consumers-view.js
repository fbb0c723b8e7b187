// The registered consumers of all partitions, the ones furthest behind first.

import { make } from './dom.js';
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

  constructor() {
    this.table = new Table('Consumers', COLUMNS, (row) => {
      location.hash = `partitions?${new URLSearchParams({ log: row.log, partition: row.partition })}`;
    });
    this.find = make('input', '');
    this.find.type = 'search';
    this.find.placeholder = 'Filter: a name, a log';
    this.find.setAttribute('aria-label', 'Only consumers with these words');
    this.find.addEventListener('input', () => this.table.filter(this.find.value));
    this.element = make('section', 'listing', make('div', 'tools', this.find, this.#count), this.table.element);
  }

  update(cluster) {
    this.table.set(cluster.consumers);
    this.#count.textContent = cluster.consumers.length
      ? count(cluster.consumers.length, 'registered consumer')
      : 'No consumer is registered. What a registered one has not applied is not trimmed by age or size.';
  }

  close() {
    this.find.value = '';
    this.table.filter('');
  }
}
