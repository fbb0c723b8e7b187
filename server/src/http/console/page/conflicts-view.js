// The locks that refuse most transactions: where a service stands in its own way.

import { go, remember } from './address.js';
import { ask } from './api.js';
import { labelled, make } from './dom.js';
import { Filters } from './filters.js';
import { Poll } from './poll.js';
import { Table } from './table.js';
import { number, rate } from './words.js';

/** Where this tab keeps the names of locks, for addresses that have none. */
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
  #filters;
  #poll = new Poll('the conflicts', (signal) => this.#read(signal), () => this.#list());
  polls = [this.#poll];
  /** How locks are called, by their hashes; undefined where no name fits. */
  #called = new Map();

  constructor() {
    this.table = new Table('Locks', COLUMNS, (row) => go('transactions', { log: row.log, partition: row.partition, lock: row.name ?? row.lock, upto: row.id }));
    this.#filters = new Filters(this.table, 'Filter: a log, a lock', () => this.#list());
    this.find = this.#filters.find;
    this.names = make('input', '');
    Object.assign(this.names, { placeholder: 'account, order', title: 'Names of your application’s locks: the log has only their hashes' });
    this.names.addEventListener('change', () => {
      sessionStorage.setItem(KEPT, this.names.value);
      this.#rename();
    });
    const tools = make('div', 'tools', ...this.#filters.elements, labelled('My locks are called', this.names));
    this.element = make('section', 'listing', tools, this.#why, this.table.element);
  }

  show(parameters) {
    this.#filters.show(parameters);
    this.names.value = parameters.get('names') ?? sessionStorage.getItem(KEPT) ?? '';
    this.#rename();
    this.#list();
  }

  update(cluster) {
    this.#filters.update(cluster);
  }

  #rename() {
    remember({ names: this.names.value });
    this.#called.clear();
    this.#poll.again();
  }

  #list() {
    const rows = this.#poll.value?.filter(({ log }) => this.#filters.hasLog(log));
    this.table.set(rows ?? []);
    if (!rows) this.#why.textContent = 'The node is being asked …';
    else if (!rows.length) this.#why.textContent = 'No lock has refused a transaction since the partitions have their servers.';
    else this.#why.textContent = 'Open a lock to see the transactions that change it. The log has only hashes of locks: say how yours are called, and they are shown as account:7.';
  }

  async #read(signal) {
    const locks = await this.#ask(signal);
    const now = performance.now();
    const rows = locks.map((lock) => {
      const key = `${lock.log}/${lock.partition}/${lock.lock}`;
      const before = this.#before.get(key);
      const grown = before ? Math.max(0, lock.conflicts - before.conflicts) : 0;
      return { ...lock, name: this.#called.get(lock.lock), key, now, rate: before ? (grown * 1000) / (now - before.now) : 0 };
    });
    this.#before = new Map(rows.map((row) => [row.key, row]));
    return rows;
  }

  /** Asks for the locks. Names are looked for once, as that takes a while. */
  async #ask(signal) {
    const locks = await ask('/v1/hot-locks', undefined, { signal });
    const names = this.names.value.split(/[\s,]+/).filter(Boolean);
    if (!names.length || locks.every((lock) => this.#called.has(lock.lock))) return locks;
    const named = await ask(`/v1/hot-locks?${new URLSearchParams(names.map((name) => ['name', name]))}`, undefined, { signal });
    for (const lock of named) this.#called.set(lock.lock, lock.name);
    return named;
  }

  close() {
    this.#filters.clearWords();
  }
}
