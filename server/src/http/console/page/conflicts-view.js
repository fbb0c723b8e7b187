// The locks that refuse most transactions: where a service stands in its own way.

import { ask } from './api.js';
import { escaped, labelled, make } from './dom.js';
import { Table } from './table.js';
import { number, rate } from './words.js';

/** How often to ask, in milliseconds. */
const EVERY = 2000;
/** Where this tab keeps the names of locks. */
const KEPT = 'waltz-lock-names';

const COLUMNS = [
  { name: 'conflicts', width: '9em', isNumber: true, first: -1, title: 'Transactions that it refused since the partition has its server', value: (row) => row.conflicts, show: (row) => `${row.over ? '≤ ' : ''}${number(row.conflicts)}` },
  { name: 'per second', isExtra: true, width: '7em', isNumber: true, first: -1, value: (row) => row.rate, show: (row) => rate(row.rate) },
  { name: 'lock', width: '16em', value: (row) => row.name ?? row.lock, text: (row) => `${row.name ?? ''} ${row.lock}`, show: (row) => make('code', '', row.name ?? row.lock) },
  { name: 'partition', width: '6em', isNumber: true, value: (row) => row.partition },
  { name: 'changed last by', isExtra: true, width: '10em', isNumber: true, value: (row) => row.id, show: (row) => number(row.id) },
  { name: 'log', width: 'minmax(6em, 1fr)', value: (row) => row.log },
];

export class ConflictsView {
  name = 'conflicts';
  title = 'Conflicts';
  #why = make('p', 'quiet');
  #before = new Map();
  #asked = -Infinity;
  /** How locks are called, by their hashes; undefined where no name fits. */
  #called = new Map();

  constructor() {
    this.table = new Table('Locks', COLUMNS, (row) => {
      location.hash = `transactions?${new URLSearchParams({ log: row.log, partition: row.partition, lock: row.name ?? row.lock, upto: row.id })}`;
    });
    this.find = make('input', '');
    this.find.type = 'search';
    this.find.placeholder = 'Filter: a log, a lock';
    this.find.setAttribute('aria-label', 'Only locks with these words');
    this.find.addEventListener('input', () => this.table.filter(this.find.value));
    this.names = make('input', '');
    Object.assign(this.names, { placeholder: 'account, order', value: sessionStorage.getItem(KEPT) ?? '', title: 'Names of your application’s locks: the log has only their hashes' });
    this.names.addEventListener('change', () => {
      sessionStorage.setItem(KEPT, this.names.value);
      this.#called.clear();
      this.#asked = -Infinity;
      this.update();
    });
    const tools = make('div', 'tools', this.find, labelled('My locks are called', this.names));
    this.element = make('section', 'listing', tools, this.#why, this.table.element);
  }

  async update() {
    if (performance.now() - this.#asked < EVERY) return;
    this.#asked = performance.now();
    const locks = await this.#ask().catch((error) => error);
    if (locks instanceof Error) {
      this.#why.textContent = escaped(locks.message);
      return;
    }
    const now = performance.now();
    const rows = locks.map((lock) => {
      const key = `${lock.log}/${lock.partition}/${lock.lock}`;
      const before = this.#before.get(key);
      const grown = before ? Math.max(0, lock.conflicts - before.conflicts) : 0;
      return { ...lock, name: this.#called.get(lock.lock), key, now, rate: before ? (grown * 1000) / (now - before.now) : 0 };
    });
    this.#before = new Map(rows.map((row) => [row.key, row]));
    this.#why.textContent = rows.length
      ? 'Open a lock to see the transactions that change it. The log has only hashes of locks: say how yours are called, and they are shown as account:7.'
      : 'No lock has refused a transaction since the partitions have their servers.';
    this.table.set(rows);
  }

  /** Asks for the locks. Names are looked for once, as that takes a while. */
  async #ask() {
    const locks = await ask('/v1/hot-locks');
    const names = this.names.value.split(/[\s,]+/).filter(Boolean);
    if (!names.length || locks.every((lock) => this.#called.has(lock.lock))) return locks;
    const named = await ask(`/v1/hot-locks?${new URLSearchParams(names.map((name) => ['name', name]))}`);
    for (const lock of named) this.#called.set(lock.lock, lock.name);
    return named;
  }

  close() {
    this.find.value = '';
    this.table.filter('');
  }
}
