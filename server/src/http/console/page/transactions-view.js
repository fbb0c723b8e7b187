// A browser of a log's transactions, of one partition or all: the newest first, those up to an id or a time, those
// with a lock, an event, a label, a text or a header, and one of them with its locks and data.
import { addressOf, amend, parameters as address } from './address.js';
import { ask, placeOf } from './api.js';
import { Details } from './details.js';
import { button, choose, escaped, labelled, linkTo, make, select } from './dom.js';
import { entityLink, entityOf, readKinds } from './entity-links.js';
import { laidOut } from './exact-json.js';
import { partitionsWith, readId } from './ids.js';
import { dataLine, recordList } from './records.js';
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
  #upto = field('an id or a time', 'The last one to look at: an id such as 1,234 or 0/1234, which is also opened, a date and time in UTC such as 2031-05-01 09:30, or how long ago, such as 90min', 18);
  /** The fields that the node filters by, under the names of its parameters. */
  #filter = {
    lock: field('account:7, user=ada', 'Only with one of these locks: their names, or their hashes', 18),
    event: field('any', 'Only with one of these event names', 12),
    label: field('name=text', 'Only with this label', 12),
    text: field('any', 'Only with this text in the data, whatever its case and its JSON escapes', 12),
    header: field('any', 'Only with this header', 5),
  };
  #bookkeeping = select([['', 'hidden'], ['show', 'shown']]);
  #state = make('output', 'quiet');
  #more = button('Look further back', () => this.#advance());
  #details = new Details('The chosen transaction', () => this.close());
  #cluster;
  /** The address's parameters of the search. */
  #wanted = { log: 'default' };
  /** The id and perhaps the partition of the transaction whose details are shown. */
  #chosen;
  #search;
  #searched;
  /** A search of all partitions waits until the node has told which there are. */
  #isOwed = false;

  constructor() {
    this.find = this.#filter.lock;
    this.table = new Table('Transactions', COLUMNS, (row) => this.#open(row));
    const form = make('form', 'tools', labelled('Log', this.#log), labelled('partition', this.#partition), labelled('up to', this.#upto),
      ...Object.entries(this.#filter).map(([name, input]) => labelled(name, input)), labelled('bookkeeping', this.#bookkeeping), make('button', '', 'Search'), this.#state);
    form.addEventListener('submit', (event) => {
      event.preventDefault();
      this.#submit();
    });
    this.#log.addEventListener('input', () => {
      this.#partition.value = '';
      this.#go();
    });
    this.#bookkeeping.title = 'The records in which workers keep their progress';
    this.#bookkeeping.addEventListener('input', () => this.#go());
    this.#more.hidden = true;
    this.element = make('div', 'split', make('section', 'listing', form, this.table.element, make('p', 'more', this.#more)), this.#details.element);
  }

  update(cluster) {
    this.#cluster = cluster;
    this.#choices();
    if (this.#isOwed) this.#begin();
    if (this.#chosen?.isOwed) this.#showChosen();
  }

  show(parameters) {
    const upto = readId(parameters.get('upto'));
    const inputs = this.#inputs();
    const given = Object.keys(inputs).map((name) => [name, parameters.get(name)?.trim()]).filter(([, value]) => value);
    this.#wanted = { log: 'default', ...Object.fromEntries(given), ...(upto && { upto: upto.id }), ...(upto?.partition && { partition: upto.partition }) };
    this.#choices();
    for (const [name, input] of Object.entries(inputs)) input.value = this.#wanted[name] ?? '';
    const chosen = parameters.get('id') ? readId(parameters.get('id')) ?? { id: parameters.get('id') } : undefined;
    const search = JSON.stringify(this.#wanted);
    // Who opens or closes a transaction keeps what was found.
    if (search !== this.#searched || (!chosen && !this.#chosen)) this.#begin();
    this.#searched = search;
    this.#chosen = chosen && { id: chosen.id, partition: chosen.partition ?? parameters.get('of') ?? this.#wanted.partition };
    this.#details.element.hidden = !chosen;
    if (!chosen) return;
    this.#showChosen();
    this.#details.element.focus();
  }

  hide() {
    this.#search?.drop();
    this.#searched = undefined;
  }

  close() {
    amend({ id: undefined, of: undefined });
    this.table.focus();
  }

  /** Offers the logs that there are, and the one that the address names. */
  #choices() {
    const { log } = this.#wanted;
    const logs = this.#cluster?.logs ?? [];
    choose(this.#log, [...new Set([...logs.map((one) => one.log), log])].map((name) => [name, name]), log);
  }

  #inputs() {
    return { log: this.#log, partition: this.#partition, upto: this.#upto, bookkeeping: this.#bookkeeping, ...this.#filter };
  }

  /** An id that was just entered is opened. */
  #submit() {
    const entered = readId(this.#upto.value);
    const isNew = entered && (document.activeElement === this.#upto || this.#upto.value !== this.#wanted.upto);
    this.#go(isNew && { upto: entered.id, id: entered.id, ...(entered.partition && { partition: entered.partition }) });
  }

  /** Makes the address say what the form has; the page follows it. */
  #go(more) {
    const fields = Object.fromEntries(Object.entries(this.#inputs()).map(([name, input]) => [name, input.value.trim()]));
    const wanted = addressOf(this.name, { ...fields, ...more, sort: address().get('sort') });
    this.#searched = undefined;
    if (wanted === location.hash) this.show(address());
    else location.hash = wanted;
  }

  #open({ id, partition }) {
    amend({ id, of: partition });
    this.#details.element.focus();
  }

  /** Ids count in each partition, so one without its partition may leave a choice. */
  #showChosen() {
    const { log } = this.#wanted;
    const { id, partition } = this.#chosen;
    this.#details.fill(make('p', 'quiet', 'The node is being asked …'));
    this.#chosen.isOwed = partition === undefined && !this.#cluster?.isKnown;
    if (this.#chosen.isOwed) return;
    const partitions = partition === undefined ? partitionsWith(this.#cluster, log, id) : [partition];
    if (partitions.length === 1) return this.#tell(log, partitions[0], id);
    if (!partitions.length) return this.#details.fill(make('p', 'wrong-text', `No partition of ${log} has a transaction ${id}.`));
    const links = partitions.map((one) => make('li', '', linkTo(this.name, { log, partition: one, upto: id, id }, `${one}/${id}`)));
    this.#details.fill(make('h2', '', `${count(partitions.length, 'partition')} have a transaction ${id}`), make('ul', '', ...links));
  }

  #begin() {
    const { log, partition, upto, ...filter } = this.#wanted;
    // A search for the event `waltz-jobs` asks for bookkeeping too.
    filter.bookkeeping ??= filter.event ? 'show' : 'hide';
    const all = (this.#cluster?.partitions ?? []).filter((one) => one.log === log);
    this.#isOwed = partition === undefined && !all.length;
    this.#search?.drop();
    this.table.set([]);
    if (this.#isOwed) return;
    const worth = all.filter((one) => all.length <= FEW || one.hwm !== null || !one.open).map((one) => one.partition);
    const listed = ([name, value]) => (name === 'lock' || name === 'event' ? value.split(/,\s+/) : [value]).map((one) => [name, one]);
    if (filter.text) filter.match = 'loose';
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
    const chosen = this.#chosen;
    const told = await ask(`${placeOf(log, partition)}/transactions/${encodeURIComponent(id)}`).catch((error) => error);
    if (chosen !== this.#chosen) return;
    const title = make('h2', '', `${log} ${partition}, transaction ${id}`);
    if (told instanceof Error) return this.#details.fill(title, make('p', 'wrong-text', told.message));
    const names = told.locks.map((lock) => lock.name ?? this.#search?.names[lock.id] ?? lock.id);
    const locks = told.locks.map((lock, at) => {
      const name = names[at];
      const link = make('a', '', make('code', '', name));
      link.href = `#${this.name}?${new URLSearchParams({ log, partition, lock: name })}`;
      link.title = 'Find the transactions with this lock';
      return make('li', '', `${lock.kind} `, link);
    });
    if (names.some((name) => name.includes('='))) linkEntities(log, names, locks);
    const entities = (told.entities ?? []).map((entity) => make('li', '', entityLink(log, entity)));
    const labels = Object.entries(told.labels ?? {});
    this.#details.fill(title,
      make('p', '', linkTo('history', { log, subject: `${partition}/${id}` }, 'Show its history')),
      definitions([
        ['time in UTC', told.time ? moment(told.time) : 'unknown'],
        ['header', `${told.header}`],
        ...(told.event ? [['event', told.event]] : []),
        ['computed at', told.at === null ? 'none' : number(told.at)],
      ]),
      ...(entities.length ? [make('h3', '', 'Entities'), make('ul', '', ...entities)] : []),
      // Labels have a list of their own, so that one called `event` cannot pass for the event.
      ...(labels.length ? [make('h3', '', 'Labels'), definitions(labels)] : []),
      make('h3', '', 'Locks'), locks.length ? make('ul', 'locks', ...locks) : make('p', 'quiet', 'None.'),
      make('h3', '', 'Data'), ...dataOf(log, told));
  }
}

/** Adds a link to the item of each lock that belongs to an entity. The details do not wait for the kinds. */
async function linkEntities(log, names, items) {
  const kinds = await readKinds(log);
  names.forEach((name, at) => {
    const entity = entityOf(name, kinds);
    if (entity) items[at].append(' · ', entityLink(log, entity, 'Show the entity'));
  });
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
const preview = (row) => (row.bookkeeping ?? dataLine(row)).slice(0, PREVIEW).replaceAll(/\s+/g, ' ');

/** All of it: JSON is laid out, other texts stay as they are. */
function dataOf(log, told) {
  if (told.bookkeeping) return [make('p', '', told.bookkeeping)];
  const summary = told.summary ? [make('p', '', told.summary)] : [];
  if (told.records?.length) return [...summary, recordList(log, told.records)];
  if (told.data_base64 !== undefined) return [...summary, make('p', 'quiet', 'No text; in base64:'), make('pre', '', told.data_base64)];
  if (told.data) return [...summary, make('pre', '', laidOut(told.data))];
  return told.summary ? summary : [make('pre', '', 'No data.')];
}
