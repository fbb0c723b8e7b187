// A browser of a log's transactions, of one partition or all: the newest first, those up to an id or a time, those
// with a lock, an event, a label, a text or a header, and one of them with its locks and data.
import { ask, placeOf } from './api.js';
import { button, choose, escaped, labelled, linkTo, make, select } from './dom.js';
import { Search } from './search.js';
import { Table } from './table.js';
import { count, moment, number } from './words.js';

const COLUMNS = [
  { name: 'time in UTC', width: '14em', first: -1, isExtra: true, value: (row) => row.time ?? '', show: (row) => (row.time ? moment(row.time) : 'unknown') },
  { name: 'partition', width: '5em', isNumber: true, isExtra: true, value: (row) => row.partition },
  { name: 'id', width: '6em', isNumber: true, first: -1, value: (row) => row.id, show: (row) => number(row.id) },
  { name: 'event', width: 'minmax(5em, 1fr)', value: (row) => row.event ?? '' },
  { name: 'header', width: '4.5em', isNumber: true, isExtra: true, value: (row) => row.header },
  { name: 'locks', width: 'minmax(5em, 1fr)', isExtra: true, value: (row) => row.called },
  { name: 'data', width: 'minmax(8em, 3fr)', value: (row) => preview(row) },
];

/** So much of the data is shown in a row. */
const PREVIEW = 200;

/** Of a log with more partitions, those that were empty at the last look are not asked. */
const FEW = 64;

export class TransactionsView {
  name = 'transactions';
  title = 'Transactions';
  #log = select([['default', 'default']]);
  #partition = field('all', 'The partition’s number, or nothing for all of them', 5);
  #upto = field('an id or a time', 'The last one to look at: an id, a date and time in UTC such as 2031-05-01 09:30, or how long ago, such as 90min', 18);
  /** The fields that the node filters by, under the names of its parameters. */
  #filter = {
    lock: field('account:7, user=ada', 'Only with one of these locks: their names, or their hashes', 18),
    event: field('any', 'Only with one of these event names', 12),
    label: field('name=text', 'Only with this label', 12),
    text: field('any', 'Only with this text in the data', 12),
    header: field('any', 'Only with this header', 5),
  };
  #bookkeeping = select([['', 'hidden'], ['show', 'shown']]);
  #state = make('output', 'quiet');
  #more = button('Look further back', () => this.#advance());
  #details = make('aside', 'details');
  #cluster;
  #wanted = {};
  #search;
  #searched;
  /** A search of all partitions waits until the node has told which there are. */
  #isOwed = false;

  constructor() {
    this.find = this.#filter.lock;
    this.table = new Table('Transactions', COLUMNS, (row) => this.#go({ id: row.id, of: row.partition }));
    const form = make('form', 'tools', labelled('Log', this.#log), labelled('partition', this.#partition), labelled('up to', this.#upto),
      ...Object.entries(this.#filter).map(([name, input]) => labelled(name, input)), labelled('bookkeeping', this.#bookkeeping), make('button', '', 'Search'), this.#state);
    form.addEventListener('submit', (event) => {
      event.preventDefault();
      this.#go({});
    });
    [this.#partition.type, this.#partition.min] = ['number', 0];
    this.#log.addEventListener('input', () => {
      this.#partition.value = '';
      this.#go({});
    });
    this.#bookkeeping.title = 'The records in which workers keep their progress';
    this.#bookkeeping.addEventListener('input', () => this.#go({}));
    this.#more.hidden = this.#details.hidden = true;
    this.#details.tabIndex = -1;
    this.#details.setAttribute('aria-label', 'The chosen transaction');
    this.element = make('div', 'split', make('section', 'listing', form, this.table.element, make('p', 'more', this.#more)), this.#details);
  }

  update(cluster) {
    this.#cluster = cluster;
    this.#choices();
    if (this.#isOwed) this.#begin();
  }

  show(parameters) {
    const { id, of, ...wanted } = Object.fromEntries(parameters);
    const { log = 'default', partition = '' } = wanted;
    this.#wanted = { log, partition };
    this.#choices();
    for (const [name, input] of Object.entries({ upto: this.#upto, bookkeeping: this.#bookkeeping, ...this.#filter })) input.value = wanted[name] ?? '';
    const search = JSON.stringify(this.#fields());
    // Who opens or closes a transaction keeps what was found.
    if (search !== this.#searched || (id === undefined && this.#details.hidden)) this.#begin();
    this.#searched = search;
    this.#details.hidden = id === undefined;
    if (id === undefined) return;
    this.#tell(log, of ?? (partition || '0'), id);
    this.#details.focus();
  }

  close() {
    this.#go({});
    this.table.focus();
  }

  /** The logs and partitions that there are, and those that the address names. */
  #choices() {
    const { log = this.#log.value, partition } = this.#wanted;
    const logs = this.#cluster?.logs ?? [];
    choose(this.#log, logs.length ? logs.map((one) => [one.log, one.log]) : [[log, log]], log);
    if (partition !== undefined) this.#partition.value = partition;
    this.#partition.max = (logs.find((one) => one.log === this.#log.value)?.partitions ?? 1) - 1;
    if (logs.length) this.#wanted = {};
  }

  /** Pairs of a name and what is typed there, where something is. */
  #fields() {
    const inputs = { log: this.#log, partition: this.#partition, upto: this.#upto, bookkeeping: this.#bookkeeping, ...this.#filter };
    return Object.entries(inputs).map(([name, input]) => [name, input.value.trim()]).filter(([, value]) => value !== '');
  }

  /** Makes the address say what is wanted; the page follows it. */
  #go(more) {
    const address = `#${this.name}?${new URLSearchParams([...this.#fields(), ...Object.entries(more)])}`;
    if (address !== location.hash) location.hash = address;
    else if (more.id === undefined) this.#begin();
    else this.#details.focus();
  }

  #begin() {
    const { log, partition, upto, ...filter } = Object.fromEntries(this.#fields());
    // A search for the event `waltz-jobs` asks for bookkeeping too.
    filter.bookkeeping ??= filter.event ? 'show' : 'hide';
    const all = (this.#cluster?.partitions ?? []).filter((one) => one.log === log);
    this.#isOwed = partition === undefined && !all.length;
    if (this.#isOwed) return;
    const worth = all.filter((one) => all.length <= FEW || one.hwm !== null || !one.open).map((one) => one.partition);
    const listed = ([name, value]) => (name === 'lock' || name === 'event' ? value.split(/,\s+/) : [value]).map((one) => [name, one]);
    this.#search?.drop();
    this.#search = new Search(log, partition === undefined ? worth : [Number(partition)], upto === 'newest' ? '' : upto, Object.entries(filter).flatMap(listed));
    this.#advance();
  }

  async #advance() {
    const search = this.#search;
    this.#more.hidden = true;
    this.#say('Searching …');
    const list = () => this.table.set(search.rows.map((row) => ({ ...row, called: called(row.locks, search.names) })));
    const failure = await search.advance(list).catch((error) => error);
    if (search !== this.#search) return;
    list();
    this.#more.hidden = !search.pending.length || (failure !== undefined && !search.rows.length);
    this.#say(failure?.message ?? `${number(search.rows.length)} found, ${howFar(search.pending)}`, failure !== undefined);
  }

  #say(text, isWrong = false) {
    this.#state.textContent = escaped(text);
    this.#state.classList.toggle('wrong-text', isWrong);
  }

  async #tell(log, partition, id) {
    const told = await ask(`${placeOf(log, partition)}/transactions/${encodeURIComponent(id)}`).catch((error) => error);
    const title = make('h2', '', `${log} ${partition}, transaction ${id}`);
    if (told instanceof Error) return this.#details.replaceChildren(title, make('p', 'wrong-text', told.message));
    const locks = told.locks.map((lock) => {
      const name = lock.name ?? this.#search?.names[lock.id] ?? lock.id;
      const link = make('a', '', make('code', '', name));
      link.href = `#${this.name}?${new URLSearchParams({ log, partition, lock: name })}`;
      link.title = 'Find the transactions with this lock';
      return make('li', '', `${lock.kind} `, link);
    });
    const labels = Object.entries(told.labels ?? {});
    this.#details.replaceChildren(title,
      make('p', '', linkTo('history', { log, subject: `${partition}/${id}` }, 'Show its history')),
      definitions([
        ['time in UTC', told.time ? moment(told.time) : 'unknown'],
        ['header', `${told.header}`],
        ...(told.event ? [['event', told.event]] : []),
        ['computed at', told.at === null ? 'none' : number(told.at)],
      ]),
      // Labels have a list of their own, so that one called `event` cannot pass for the event.
      ...(labels.length ? [make('h3', '', 'Labels'), definitions(labels)] : []),
      make('h3', '', 'Locks'), locks.length ? make('ul', 'locks', ...locks) : make('p', 'quiet', 'None.'),
      make('h3', '', 'Data'), ...dataOf(told));
  }
}

function definitions(pairs) {
  return make('dl', '', ...pairs.flatMap(([name, value]) => [make('dt', '', name), make('dd', '', value)]));
}

function howFar(pending) {
  if (!pending.length) return 'back to the log’s beginning';
  const [{ partition, upto }] = pending;
  if (pending.length > 1 || !/^\d+(@|$)/.test(upto ?? '')) return `and ${count(pending.length, 'partition')} may have more`;
  return `back to transaction ${number(parseInt(upto, 10) + 1)} of partition ${partition}`;
}

/** The locks that are tags or were asked for by their names, and how many others there are. */
function called(locks, names) {
  const known = locks.map((lock) => lock.name ?? names[lock.id]).filter(Boolean);
  if (!known.length) return locks.length ? count(locks.length, 'lock') : '';
  return known.length < locks.length ? `${known.join(', ')} and ${number(locks.length - known.length)} more` : known.join(', ');
}

function field(placeholder, title, size) {
  const input = make('input', '');
  Object.assign(input, { placeholder, title, size, autocomplete: 'off', spellcheck: false });
  return input;
}

/** The beginning of the data in one line. */
function preview(row) {
  const text = row.bookkeeping ?? row.data ?? row.records?.map((record) => record.data ?? record.data_base64).join(' | ') ?? row.data_base64 ?? '';
  return text.slice(0, PREVIEW).replaceAll(/\s+/g, ' ');
}

/** All of it: JSON is laid out, other texts stay as they are. */
function dataOf(told) {
  if (told.bookkeeping) return [make('p', '', told.bookkeeping)];
  if (told.records) {
    return told.records.flatMap((record, at) => [make('h4', '', `record ${at + 1}, header ${record.header}`), ...dataOf(record)]);
  }
  if (told.data_base64 !== undefined) return [make('p', 'quiet', 'No text; in base64:'), make('pre', '', told.data_base64)];
  return [make('pre', '', laidOut(told.data) || 'No data.')];
}

function laidOut(text) {
  if (!/^\s*[[{]/.test(text)) return text;
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  return indented(text);
}

/** JSON with a line for each value. Values stay as they were written: a long number would not survive parsing. */
function indented(text) {
  let [laid, depth] = ['', 0];
  const line = () => `\n${'  '.repeat(depth)}`;
  for (const [part] of text.matchAll(/"(?:[^"\\]|\\.)*"|[[{]\s*[\]}]|[[\]{},:]|[^\s[\]{},:"]+/g)) {
    if (part === '{' || part === '[') {
      depth += 1;
      laid += part + line();
    } else if (part === '}' || part === ']') {
      depth -= 1;
      laid += line() + part;
    } else {
      laid += part === ',' ? part + line() : part === ':' ? ': ' : part;
    }
  }
  return laid;
}
