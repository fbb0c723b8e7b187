// The cluster as the node told it last, with what only a comparison shows: rates, and what has changed.

import { changes } from './changes.js';
import { span } from './words.js';

/** Rates are taken over so many milliseconds. */
const OVER = 5000;

/** How a partition is: `wrong` takes no appends, `late` lacks a replica or is changing, `well` is neither. */
function healthOf(partition) {
  if (!partition.open) return 'wrong';
  const lacking = partition.replicas.some((replica) => replica.state || replica.damaged || replica.lag_seconds);
  return lacking || partition.target ? 'late' : 'well';
}

const RANK = { wrong: 0, late: 1, well: 2 };

/** Why a partition is not well, in words. */
export function wordsFor(partition) {
  if (partition.owner === null) return 'no server';
  const states = partition.replicas.filter((replica) => replica.state).map((replica) => `node ${replica.node} ${replica.state}`);
  const damaged = partition.replicas.filter((replica) => replica.damaged).map((replica) => `node ${replica.node} damaged`);
  const behind = partition.replicas.filter((replica) => replica.lag_seconds && !replica.state).map((replica) => `node ${replica.node} ${span(replica.lag_seconds)} behind`);
  const target = partition.target ? [`moving to nodes ${partition.target.join(', ')}`] : [];
  const reasons = [...target, ...states, ...behind, ...damaged].join('; ');
  if (!partition.open) return reasons ? `closed; ${reasons}` : 'closed';
  return reasons || 'open';
}

export class Cluster {
  /** The node that has answered. */
  node;
  /** Whether anything that the page shows is out of date. */
  isOld = false;
  nodes = [];
  logs = [];
  wrong = [];
  stalls = [];
  /** A row for each partition of each log. */
  partitions = [];
  /** A row for each consumer of each partition. */
  consumers = [];
  /** The names of the logs that have workers. */
  workerLogs = [];
  /** Committed transactions a second, of all partitions. */
  rate = 0;
  /** What has happened since this page was opened, the newest first. */
  events = [];
  /** The last hour, and where the nodes' consoles are. */
  trend;
  #before;
  #counts = [];

  /** Takes in what the node tells at a moment. */
  update(told, now) {
    this.node = told.node;
    this.wrong = told.wrong;
    this.stalls = told.stalled_services ?? [];
    this.nodes = told.nodes;
    this.logs = told.logs;
    const then = this.#remember(told.partitions, now);
    const seconds = (now - then.now) / 1000;
    this.rate = 0;
    this.partitions = told.partitions.map((partition) => {
      const key = keyOf(partition);
      const grown = Math.max(0, ended(partition) - (then.counts.get(key) ?? ended(partition)));
      const rate = seconds > 0 ? grown / seconds : 0;
      this.rate += rate;
      const health = healthOf(partition);
      const lag = Math.max(0, ...partition.replicas.filter((replica) => !replica.state).map((replica) => replica.lag ?? 0));
      return { ...partition, key, rate, lag, health, rank: RANK[health], words: wordsFor(partition) };
    });
    this.consumers = this.partitions.flatMap((partition) =>
      (partition.consumers ?? []).map((consumer) => ({ ...consumer, log: partition.log, partition: partition.partition, key: `${partition.key}/${consumer.name}` })));
    // A closed partition does not report its consumers, so its log stays on the list.
    const unknown = this.partitions.filter(({ log, open }) => !open && this.workerLogs.includes(log));
    this.workerLogs = [...new Set([...this.consumers.filter(({ name }) => /^worker(-state)?\./.test(name)), ...unknown].map(({ log }) => log))].sort();
    this.events = changes(this.#before, this, this.events, now);
    this.#before = { now, nodes: this.nodes, partitions: new Map(this.partitions.map((partition) => [partition.key, partition])) };
  }

  get isKnown() {
    return this.#before !== undefined;
  }

  /** How many partitions take no appends. */
  get closed() {
    return this.partitions.filter((partition) => !partition.open).length;
  }

  /** Whether something changes so fast that it is worth looking more often. */
  get isMoving() {
    return this.events.some((event) => event.isOpen) || this.closed > 0;
  }

  /** Keeps how far all logs are, and gives back the same of a while ago. */
  #remember(partitions, now) {
    const counts = new Map(partitions.map((partition) => [keyOf(partition), ended(partition)]));
    this.#counts.push({ now, counts });
    while (this.#counts.length > 2 && this.#counts[1].now <= now - OVER) this.#counts.shift();
    return this.#counts[0];
  }
}

const keyOf = (partition) => `${partition.log}/${partition.partition}`;
const ended = (partition) => (partition.hwm === null ? 0 : partition.hwm + 1);
