'use strict';

// A run, as the page's data tells it: columns with one value an event. See `page.rs`.

const NONE = -1;
/** The log of the cluster's record. */
const RECORD = 4294967295;
/** A cut concerns all ids up to this one. */
const LAST_ID = Number.MAX_SAFE_INTEGER;
/** What comes of an event is looked for among so many later ones. */
const NEAR = 100_000;

function partitionName(partition) {
  return partition === RECORD ? 'record' : 'p' + partition;
}

/** `[partition, id]` of `p0/17`; nothing, if it is written otherwise. */
function parseTransaction(text) {
  const parts = /^\s*p?(\d+)\s*\/\s*(\d+)\s*$/.exec(text);
  return parts && [Number(parts[1]), Number(parts[2])];
}

class Run {
  constructor(data) {
    this.title = data.title;
    this.command = data.command;
    this.hosts = data.hosts;
    this.words = data.words;
    this.sentences = data.sentences.map((sentence) => sentence.split(' '));
    this.parts = data.text;
    this.count = data.time.length;
    this.at = new Float64Array(this.count);
    let now = 0;
    data.time.forEach((passed, event) => {
      now += passed;
      this.at[event] = now;
    });
    for (const column of ['kind', 'host', 'peer', 'what', 'sent', 'cause']) {
      this[column] = Int32Array.from(data[column]);
    }
    for (const column of ['connection', 'partition', 'first', 'last', 'mark', 'travelled']) {
      this[column] = Float64Array.from(data[column]);
    }
    this.bands = data.bands;
    this.gauges = data.gauges;
    this.sessions = data.sessions;
    this.locks = data.locks;
    this.violations = this.allOf('violation');
    this.beliefs = this.allOf('belief');
    this.partitions = [...new Set(this.partition)].filter((it) => it !== NONE).sort((a, b) => a - b);
  }

  is(event, kind) {
    return this.words[this.kind[event]] === kind;
  }

  allOf(kind) {
    const [found, code] = [[], this.words.indexOf(kind)];
    for (let event = 0; event < this.count; event++) {
      if (this.kind[event] === code) found.push(event);
    }
    return found;
  }

  /** What happened, without time and hosts. */
  text(event) {
    const parts = this.parts[event].split(' ');
    let next = 1;
    const words = this.sentences[parts[0]];
    return words.map((word) => (word === '#' ? parts[next++] : word)).join(' ');
  }

  /** The hosts that take part, as in `n2 ← n1`. */
  who(event) {
    const [host, peer] = [this.hosts[this.host[event]], this.hosts[this.peer[event]]];
    if (host === undefined) return '';
    // A belief names the other host itself.
    if (peer === undefined || this.is(event, 'belief')) return host;
    return host + (this.connection[event] === NONE ? ' ' : ' ← ') + peer;
  }

  seconds(event) {
    return (Math.floor(this.at[event] / 1e3) / 1e6).toFixed(6);
  }

  causeOf(event) {
    return this.cause[event] === NONE ? NONE : event - this.cause[event];
  }

  /** What led to an event, the last step first. */
  chain(event) {
    const steps = [];
    for (let step = this.causeOf(event); step !== NONE; step = this.causeOf(step)) steps.push(step);
    return steps;
  }

  /** The first events that an event led to. */
  effects(event, most) {
    const found = [];
    const end = Math.min(this.count, event + NEAR);
    for (let later = event + 1; later < end && found.length < most; later++) {
      if (later - this.cause[later] === event) found.push(later);
    }
    return found;
  }

  names(event, partition, id) {
    return this.partition[event] === partition && this.first[event] !== NONE
      && this.first[event] <= id && id <= this.last[event];
  }

  /** The events that pass a filter, in order. */
  choose({ words, transaction, partition, host, pings, only }) {
    const story = transaction && this.story(...transaction);
    const [ping, violation] = [this.words.indexOf('ping'), this.words.indexOf('violation')];
    const wanted = words.toLowerCase();
    const chosen = [];
    for (let event = 0; event < this.count; event++) {
      if (only && !only.has(event)) continue;
      if (this.kind[event] !== violation) {
        if (!pings && this.kind[event] === ping) continue;
        if (story && !story[event]) continue;
        if (host !== NONE && this.host[event] !== host && this.peer[event] !== host) continue;
        if (partition !== NONE && this.partition[event] !== partition) continue;
      }
      if (wanted && !(this.who(event) + ' ' + this.text(event)).toLowerCase().includes(wanted)) continue;
      chosen.push(event);
    }
    return Int32Array.from(chosen);
  }

  /** What belongs to a transaction: `filter.rs` says what that is, and why. */
  story(partition, id) {
    const story = new Uint8Array(this.count);
    const [said, hosts] = [new Set(), new Set()];
    let latest = 0;
    for (let event = 0; event < this.count; event++) {
      if (this.partition[event] !== partition) continue;
      let belongs = this.names(event, partition, id);
      if (belongs && this.last[event] >= LAST_ID - 1) said.clear();
      if (this.mark[event] >= id) {
        const key = [this.what[event], this.host[event], this.peer[event], this.connection[event]].join();
        belongs ||= !said.has(key);
        said.add(key);
      }
      if (!belongs) continue;
      const steps = this.is(event, 'violation') ? this.chain(event) : [];
      for (const step of [event, ...steps]) {
        story[step] = 1;
        hosts.add(this.host[step]).add(this.peer[step]);
      }
      latest = event;
    }
    hosts.delete(NONE);
    const faults = new Set(['boot', 'crash', 'fault', 'healed'].map((word) => this.words.indexOf(word)));
    for (let event = 0; event < latest; event++) {
      const somewhere = this.host[event] === NONE || hosts.has(this.host[event]) || hosts.has(this.peer[event]);
      if (faults.has(this.kind[event]) && somewhere) story[event] = 1;
    }
    return story;
  }

  /** What a gauge shows right after an event, and since which event. */
  shows(gauge, event) {
    let [low, high] = [0, gauge.from.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (gauge.from[middle] <= event) low = middle + 1;
      else high = middle;
    }
    const at = low - 1;
    return at < 0 ? { at, value: null, since: NONE } : { at, value: gauge.shows[at], since: gauge.from[at] };
  }
}
