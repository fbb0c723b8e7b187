// All partitions in a table, what is wrong first, and one of them in full.

import { amend, remember } from './address.js';
import { Details } from './details.js';
import { button, make, select } from './dom.js';
import { Filters } from './filters.js';
import { readId } from './ids.js';
import { operate } from './operate.js';
import { Table } from './table.js';
import { count, number, rate, span } from './words.js';

const COLUMNS = [
  { name: 'state', width: 'minmax(11em, 3fr)', value: (row) => row.rank, text: (row) => row.words, show: (row) => [make('i', `dot ${row.health}`), ` ${row.words}`] },
  { name: 'log', width: 'minmax(5em, 1fr)', value: (row) => row.log },
  { name: 'partition', width: '6em', isNumber: true, value: (row) => row.partition },
  { name: 'server', width: '4.5em', isNumber: true, value: (row) => row.owner, text: (row) => `server=${row.owner}`, show: (row) => `${row.owner ?? 'none'}` },
  { name: 'replicas', isExtra: true, width: 'minmax(6em, 1fr)', value: (row) => row.replicas.length, text: (row) => row.replicas.map((replica) => `node=${replica.node}`).join(' '), show: (row) => row.replicas.map((replica) => make('span', `replica ${replica.state ? 'late' : ''}`, `${replica.node}`)) },
  { name: 'lag', isExtra: true, width: '4em', isNumber: true, first: -1, title: 'Transactions that the slowest of the joined replicas lacks', value: (row) => row.lag, show: (row) => number(row.lag) },
  { name: 'per second', isExtra: true, width: '7em', isNumber: true, first: -1, value: (row) => row.rate, show: (row) => rate(row.rate) },
  { name: 'last transaction', isExtra: true, width: '9em', isNumber: true, first: -1, value: (row) => row.hwm, show: (row) => number(row.hwm) },
];

export class PartitionsView {
  name = 'partitions';
  title = 'Partitions';
  #cluster;
  #filters;
  #count = make('output', 'quiet');
  #details = new Details('The chosen partition', () => this.#choose({}));
  /** The log and the number of the partition whose details are shown. */
  #chosen;
  #told = '';
  /** The chosen one was just opened, and takes the focus. */
  #isNew = false;

  constructor() {
    this.table = new Table('Partitions', COLUMNS, (row) => this.#choose(row));
    this.#filters = new Filters(this.table, 'Filter: words, server=3, node=2', () => {
      remember({ in: this.#unlessFiltered(this.#chosen?.log) });
      this.#list();
    });
    this.find = this.#filters.find;
    const tools = make('div', 'tools', ...this.#filters.elements, this.#count);
    this.element = make('div', 'split', make('section', 'listing', tools, this.table.element), this.#details.element);
  }

  update(cluster) {
    this.#cluster = cluster;
    this.#filters.update(cluster);
    this.#list();
    this.#tell();
  }

  /** `partition` is the chosen one. Its log is `in`, or else the `log` of the filter. */
  show(parameters) {
    this.#filters.show(parameters);
    const partition = parameters.get('partition');
    this.#chosen = partition ? { log: parameters.get('in') || this.#filters.log || 'default', partition } : undefined;
    this.#told = '';
    this.#isNew = true;
  }

  close() {
    if (document.activeElement === this.find && this.find.value) this.#filters.clearWords();
    else this.#choose({});
  }

  #unlessFiltered(log) {
    return log === this.#filters.log ? undefined : log;
  }

  #choose({ log, partition }) {
    amend({ in: this.#unlessFiltered(log), partition });
    if (log === undefined) this.table.focus();
  }

  #list() {
    this.table.set(this.#cluster.partitions.filter(({ log }) => this.#filters.hasLog(log)));
    const [shown, all] = [this.table.shown, this.table.all];
    this.#count.textContent = shown === all ? count(all, 'partition') : `${number(shown)} of ${count(all, 'partition')}`;
  }

  #tell() {
    const { element } = this.#details;
    element.hidden = !this.#chosen || !this.#cluster.isKnown;
    if (element.hidden) return;
    const { log, partition } = this.#chosen;
    const row = this.#cluster.partitions.find(({ key }) => key === `${log}/${partition}`);
    if (this.#isNew) element.focus();
    this.#isNew = false;
    // While it is the same, buttons stay where they are, and what has the focus keeps it.
    const told = JSON.stringify(row);
    if (told === this.#told) return;
    this.#told = told;
    if (!row) return this.#details.fill(make('p', 'wrong-text', `The log ${log} has no partition ${partition}.`));
    const heads = make('tr', '', ...['replica', 'state', 'lag'].map((name) => make('th', '', name)));
    const replicas = row.replicas.map((replica) => make('tr', '',
      make('td', '', `node ${replica.node}`),
      make('td', '', make('i', `dot ${replica.state || replica.damaged ? 'late' : 'well'}`), ` ${replica.state ?? 'joined'}${replica.damaged ? `, ${number(replica.damaged)} damaged` : ''}`),
      make('td', 'number', `${number(replica.lag ?? 0)}${replica.lag_seconds ? `, ${span(replica.lag_seconds)}` : ''}`)));
    const consumers = (row.consumers ?? []).map((consumer) => make('li', '',
      `${consumer.name}: ${number(consumer.lag)} behind${consumer.lag_seconds ? `, ${span(consumer.lag_seconds)}` : ''}`));
    const link = make('a', 'button', 'Transactions');
    link.href = `#transactions?${new URLSearchParams({ log: row.log, partition: row.partition })}`;
    link.title = 'Look at what is in the log';
    const move = button('Move a replica…', () => moveReplica(row, this.#cluster), 'Have another node keep one of the replicas');
    move.disabled = !freeFor(row, this.#cluster).length;
    if (move.disabled) move.title = 'Every node that is up and has a disk has a replica already';
    const trim = button('Trim…', () => trimLog(row), 'Forget the oldest transactions');
    this.#details.fill(
      make('h2', '', `${row.log} ${row.partition}`),
      make('p', '', make('i', `dot ${row.health}`), ` ${row.words}`),
      make('p', 'choices', link, move, trim),
      make('dl', '', ...[
        ['server', row.owner === null ? 'none' : `node ${row.owner}`],
        ['last transaction', number(row.hwm)],
        ['trimmed up to', number(row.start)],
        ['a second', rate(row.rate)],
      ].flatMap(([name, value]) => [make('dt', '', name), make('dd', '', value)])),
      make('table', '', make('thead', '', heads), make('tbody', '', ...replicas)),
      make('h3', '', 'Consumers'),
      consumers.length ? make('ul', '', ...consumers) : make('p', 'quiet', 'None is registered.'));
  }
}

/** The nodes that could have a replica of a partition and have none. */
function freeFor(row, cluster) {
  const has = row.replicas.map((replica) => replica.node);
  return cluster.nodes.filter((node) => node.storage && node.live && !has.includes(node.node));
}

function moveReplica(row, cluster) {
  const place = (node) => [node.region, node.zone].filter(Boolean).join(' / ');
  const from = select([['', 'choose'], ...row.replicas.map(({ node }) => [node, `node ${node}`])]);
  const to = select([['', 'choose'], ...freeFor(row, cluster).map((node) => [node.node, `node ${node.node} ${place(node)}`])]);
  operate({
    title: `Move a replica of ${row.log} ${row.partition}`,
    meaning: 'The other node copies the log first, then it takes the place of this one. The partition goes on meanwhile.',
    operation: { operation: 'move-replicas', log: row.log, partitions: `${row.partition}` },
    fields: [{ name: 'from', text: 'From', input: from, read: Number }, { name: 'to', text: 'To', input: to, read: Number }],
  });
}

function trimLog(row) {
  const input = Object.assign(make('input', ''), { autocomplete: 'off' });
  const read = (text) => {
    const { partition = row.partition, id } = readId(text) ?? {};
    if (!Number.isSafeInteger(Number(id))) throw new Error(`Write a transaction’s id, such as 1234 or ${row.partition}/1234.`);
    if (Number(partition) !== row.partition) throw new Error(`That is a transaction of partition ${partition}, and this dialog trims partition ${row.partition}.`);
    return Number(id);
  };
  operate({
    title: `Trim ${row.log} ${row.partition}`,
    meaning: 'The oldest transactions are forgotten. Readers that have not applied them are told so, and can’t go on without newer data. This is refused if a registered consumer or an archive still needs them.',
    operation: { operation: 'trim', log: row.log, partitions: `${row.partition}` },
    fields: [{ name: 'to', text: 'The last transaction to forget', input, read }],
    isForGood: true,
  });
}
