// The first view: what is wrong, the last hour, what has just happened, every partition as a dot, and the nodes.

import { button, linkTo, make, renew } from './dom.js';
import { operate } from './operate.js';
import { PartitionMap } from './partition-map.js';
import { Plots } from './plots.js';
import { problemItem, stallProblem, workerProblems } from './service-problems.js';
import { clock, count, number } from './words.js';
import { WorkerPolls } from './worker-polls.js';

/** The findings of this check are shown from `cluster.stalls`, with links. */
const STALL_CHECK = 'services apply the log';
/** So many logs are named at first sight. */
const LISTED_LOGS = 12;

export class ClusterView {
  name = 'cluster';
  title = 'Cluster';
  #wrong = make('ul', 'wrong-list');
  #events = make('ol', 'events');
  #map = new PartitionMap();
  #plots = new Plots();
  #nodes = make('tbody', '');
  #sum = make('p', 'quiet');
  #logs = make('div', 'logs');
  #workers = new WorkerPolls(workerProblems, () => this.update(this.#cluster));
  #cluster;
  #toldLogs = '';
  #told = '';

  constructor() {
    const heads = [['node'], ['zone', 'extra'], ['address', 'extra'], ['state'], ['serves', 'number'], ['replicas', 'number extra'], ['']];
    const head = make('thead', '', make('tr', '', ...heads.map(([name, kind]) => make('th', kind, name))));
    const table = make('table', 'nodes', head, this.#nodes);
    this.element = make('div', 'cluster',
      make('section', 'wide', make('h2', '', 'What is wrong'), this.#wrong),
      make('section', 'wide', make('h2', '', 'The last hour'), this.#plots.element),
      make('section', '', make('h2', '', 'Partitions'), this.#map.element, this.#sum, this.#logs),
      make('section', '', make('h2', '', 'What happened while you watched'), this.#events),
      make('section', 'wide', make('h2', '', 'Nodes'), table));
    this.#events.setAttribute('aria-live', 'polite');
  }

  get polls() {
    return this.#workers.all;
  }

  update(cluster) {
    const { isKnown } = cluster;
    this.#cluster = cluster;
    this.#workers.watch(cluster.workerLogs);
    this.#showLogs(cluster);
    this.#map.update(cluster.partitions);
    this.#plots.update(cluster.trend);
    const open = cluster.partitions.length - cluster.closed;
    this.#sum.textContent = isKnown ? `${number(open)} of ${count(cluster.partitions.length, 'partition')} in ${count(cluster.logs.length, 'log')} ${open === 1 ? 'takes' : 'take'} appends` : 'The node is being asked …';
    const problems = [...cluster.stalls.map(stallProblem), ...this.#workers.values.flat()];
    if (cluster.isOld) problems.push({ kind: 'late', text: 'This list may be incomplete, because the page is out of date.' });
    else if (!this.#workers.isComplete) problems.push({ kind: 'quiet', text: 'The workers are being read …' });
    // What is the same stays as it is: somebody may be reading or about to click.
    const told = JSON.stringify([cluster.wrong, problems, cluster.nodes, cluster.events, cluster.partitions.map((partition) => [partition.owner, partition.replicas.map((replica) => [replica.node, replica.state])])]);
    if (told === this.#told || !isKnown) return;
    this.#told = told;
    this.#showWrong(cluster.wrong.filter(({ check }) => check !== STALL_CHECK), problems);
    this.#showEvents(cluster.events);
    renew(this.#nodes, ...zoned(cluster.nodes).map((node) => nodeRow(node, cluster)));
  }

  #showWrong(wrong, problems) {
    const items = wrong.map(({ check, outcome, found, count: all }) => {
      const kind = outcome === 'fail' ? 'wrong' : 'late';
      const item = make('li', kind, found[0]);
      item.title = `“${check}” does not hold`;
      if (all === 1) return item;
      const rest = make('details', '', make('summary', '', `and ${number(all - 1)} more`));
      rest.append(make('ul', '', ...found.slice(1).map((text) => make('li', '', text))));
      if (all > found.length) rest.append(make('p', 'quiet', 'waltz admin cluster verify lists all of them.'));
      item.append(rest);
      return item;
    });
    items.push(...problems.map(problemItem));
    if (!items.length) items.push(make('li', 'well', 'Nothing is wrong.'));
    renew(this.#wrong, ...items);
  }

  /** Names the logs, those with closed partitions first. */
  #showLogs(cluster) {
    const logs = new Map(cluster.logs.map(({ log }) => [log, { log, all: 0, closed: 0 }]));
    for (const { log, open } of cluster.partitions) {
      logs.get(log).all += 1;
      logs.get(log).closed += open ? 0 : 1;
    }
    const sorted = [...logs.values()].sort((one, other) => other.closed - one.closed);
    const told = JSON.stringify(sorted);
    if (told === this.#toldLogs) return;
    this.#toldLogs = told;
    const lines = sorted.map(({ log, all, closed }) =>
      make('div', closed ? 'wrong-text' : '', linkTo('partitions', { log }, log), `: ${count(all, 'partition')}${closed ? `, ${number(closed)} closed` : ''}`));
    const rest = lines.splice(LISTED_LOGS);
    if (rest.length) lines.push(make('details', '', make('summary', '', `and ${number(rest.length)} more`), ...rest));
    renew(this.#logs, ...lines);
  }

  #showEvents(events) {
    const items = events.map((event) => {
      const item = make('li', event.kind, make('time', '', clock(event.now)), event.text);
      if (event.isOpen) {
        const bar = make('progress', '');
        [bar.max, bar.value] = [event.all, event.done];
        item.append(bar);
      }
      return item;
    });
    if (!items.length) items.push(make('li', 'quiet', 'Nothing yet. Nodes that go and partitions that move show here at once.'));
    this.#events.replaceChildren(...items);
  }
}

/** Nodes of a zone stand together. */
function zoned(nodes) {
  const place = (node) => `${node.region ?? ''}/${node.zone ?? ''}`;
  return [...nodes].sort((one, other) => place(one).localeCompare(place(other)) || one.node - other.node);
}

function nodeRow(node, cluster) {
  const serves = cluster.partitions.filter((partition) => partition.owner === node.node).length;
  const replicas = cluster.partitions.flatMap((partition) => partition.replicas.filter((replica) => replica.node === node.node));
  // Nobody knows of the replicas of a partition that has no server at the moment.
  const missing = replicas.filter((replica) => replica.state && replica.state !== 'unknown').length;
  const [kind, state] = stateOf(node);
  const row = make('tr', '',
    make('th', '', `${node.node}`),
    make('td', 'extra', [node.region, node.zone].filter(Boolean).join(' / ') || '–'),
    make('td', 'extra', node.address ?? 'unknown'),
    make('td', '', make('i', `dot ${kind}`), ` ${state}`),
    make('td', 'number', number(serves)),
    make('td', 'number extra', missing ? `${number(replicas.length)}, ${number(missing)} missing` : number(replicas.length)),
    make('td', 'actions', ...actions(node)));
  return row;
}

function stateOf(node) {
  if (node.condition) return [node.reason === 'probation' ? 'late' : 'wrong', node.condition];
  if (node.gone) return ['wrong', 'gone'];
  if (!node.live) return ['late', node.address === null ? 'never seen' : 'does not answer'];
  const notes = [];
  if (node.coordinator === false) notes.push('does not reach the coordinator');
  if (node.coordinator === null) notes.push('does not answer');
  if (node.server_drained) notes.push('serves nothing, drained');
  if (node.storage_drained) notes.push('takes no replicas, drained');
  if (node.controls) notes.push('controls the cluster');
  const isLate = node.coordinator !== true || node.server_drained || node.storage_drained;
  return [isLate ? 'late' : 'well', ['up', ...notes].join('; ')];
}

function actions(node) {
  const of = (operation, undo) => ({ operation, node: node.node, ...(undo ? { undo } : {}) });
  const all = [];
  if (node.gone) {
    all.push(['Replace…', `Make the replicas of node ${node.node} anew`, 'The replicas that this node had are given up, and copied to others.', of('replace-storage')]);
  }
  if (node.server_drained || (node.server && node.live)) {
    all.push(node.server_drained
      ? ['Serve again…', `Let node ${node.node} serve partitions again`, 'It may serve partitions as usual.', of('drain-server', true)]
      : ['Drain…', `Drain node ${node.node} as a server`, 'Others serve its partitions from now on, so that it can be stopped. Its replicas stay.', of('drain-server')]);
  }
  if (node.storage_drained || (node.storage && node.live)) {
    all.push(node.storage_drained
      ? ['Take replicas again…', `Let node ${node.node} keep replicas again`, 'New replicas may be placed on it.', of('drain-storage', true)]
      : ['Empty…', `Move all replicas away from node ${node.node}`, 'Its replicas move to other nodes, so that it can be removed. That may take long.', of('drain-storage')]);
  }
  return all.map(([text, title, meaning, operation]) => button(text, () => operate({ title, meaning, operation }), title));
}
