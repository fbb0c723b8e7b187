// What there is to know of the chosen event.

const MOST_STEPS = 20;
const MOST_EFFECTS = 8;
const MOST_SESSIONS = 4;

/** Events as buttons that lead there; `note` says more of one. */
function steps(run, events, choose, note = () => []) {
  return make('ol', 'steps', ...events.map((event) => {
    const who = make('span', 'quiet', `${run.seconds(event)} ${run.who(event)} `);
    const button = make('button', '', who, run.text(event), ...note(event));
    button.onclick = () => choose(event);
    return make('li', '', button);
  }));
}

/** Sentences about events, each of which leads to its event. */
function sentences(run, lines, choose) {
  return make('ol', 'steps', ...lines.map(({ event, text, wrong }) => {
    const button = make('button', '', make('span', 'quiet', run.seconds(event) + ' '), make('span', wrong ? 'wrong-text' : '', text));
    button.onclick = () => choose(event);
    return make('li', '', button);
  }));
}

class Details {
  constructor(element, choose) {
    this.element = element;
    this.choose = choose;
    /** The partition that was looked at last. */
    this.partition = NONE;
  }

  show(run, event, chain, comparison) {
    // What names no partition, as a panic does, came of something that does.
    const about = [event, ...(run.is(event, 'violation') ? chain : [])].find((one) => run.partition[one] !== NONE);
    if (about !== undefined) this.partition = run.partition[about];
    else if (!run.partitions.includes(this.partition)) this.partition = run.partitions[0] ?? NONE;
    const parts = [
      ...this.comparison(run, event, comparison),
      make('h2', '', run.is(event, 'violation') ? 'A broken promise' : 'The event'),
      this.sentence(run, event),
      ...this.lock(run, event),
      ...this.holders(run, event),
      ...this.logs(run, event),
      ...this.sessions(run, event),
      make('h2', '', 'What led to it'),
      this.causes(run, chain),
      make('h2', '', 'What came of it'),
      this.effects(run, event),
      ...this.meanwhile(run, event),
    ];
    this.element.replaceChildren(...parts);
    this.element.scrollTop = 0;
  }

  sentence(run, event) {
    const travelled = run.travelled[event];
    const way = travelled === NONE ? '' : `, ${(travelled / 1e6).toFixed(3)} ms on its way`;
    const where = make('span', 'quiet', `${run.seconds(event)} s ${run.who(event)}${way}`);
    return make('p', 'event', where, make('br', ''), run.text(event));
  }

  /** Who named the lock that a broken promise is about. */
  lock(run, event) {
    // Whatever else is wrong with a transaction came of the same lock.
    const same = (other) => run.partition[other] === run.partition[event] && run.first[other] === run.first[event];
    const lines = run.locks[run.is(event, 'violation') && run.first[event] !== NONE && run.violations.find((other) => run.locks[other] && same(other))];
    return lines ? [make('h2', '', 'Who names this lock, and what its server knew'), sentences(run, lines, this.choose)] : [];
  }

  /** The last sessions of the partition, and earlier ones that began as they must not. */
  sessions(run, event) {
    const before = (run.sessions[this.partition] ?? []).filter((line) => line.event <= event);
    const told = before.filter((line, place) => line.wrong || place >= before.length - MOST_SESSIONS);
    if (!told.length) return [];
    const title = make('h2', '', `The sessions of ${partitionName(this.partition)}`);
    const rule = 'A session goes on with the log of the replica that had joined the latest session; of several, with the longest.';
    return [title, make('p', 'quiet', rule), sentences(run, told, this.choose)];
  }

  holders(run, event) {
    const [id, partition] = [run.first[event], run.partition[event]];
    if (id === NONE || partition === NONE) return [];
    const name = `${partitionName(partition)}/${id}`;
    return [make('h2', '', `Who has ${name}, since when`), holdersTable(run, [partition, id], event, this.choose)];
  }

  logs(run, event) {
    if (this.partition === NONE) return [];
    const title = make('h2', '', `The logs of ${partitionName(this.partition)} after this event`);
    return [title, ...logsTable(run, this.partition, event)];
  }

  causes(run, chain) {
    if (chain.length === 0) return make('p', 'quiet', 'Nothing that was noted: a timer, an application or chance.');
    const list = steps(run, chain.slice(0, MOST_STEPS), this.choose, (step) => this.beliefs(run, step));
    if (chain.length > MOST_STEPS) list.append(make('li', 'quiet', `and ${chain.length - MOST_STEPS} earlier steps`));
    return list;
  }

  /** What a server wrongly believed from an event on. */
  beliefs(run, event) {
    const wrong = run.beliefs.filter((belief) => run.causeOf(belief) === event);
    return wrong.map((belief) => make('div', 'wrong-text', `${run.hosts[run.host[belief]]} ${run.text(belief)}`));
  }

  effects(run, event) {
    const effects = run.effects(event, MOST_EFFECTS);
    return effects.length ? steps(run, effects, this.choose) : make('p', 'quiet', 'Nothing that was noted.');
  }

  /** What lasts at the time. */
  meanwhile(run, event) {
    const lasting = run.bands.filter(({ kind, from, to }) => kind !== 'session' && from <= event && event <= to);
    if (!lasting.length) return [];
    const texts = lasting.map(({ host, name }) => `${run.hosts[host] ?? 'everywhere'}: ${name}`);
    return [make('h2', '', 'Meanwhile'), make('p', 'event', [...new Set(texts)].join(', '))];
  }

  /** The place in the other run, where the chosen event is a difference. */
  comparison(run, event, comparison) {
    const difference = comparison?.differences.find(({ mine }) => mine === event);
    if (!difference) return [];
    const { other } = comparison;
    const there = [];
    for (let step = difference.other; step < other.count && there.length < MOST_EFFECTS; step++) {
      if (!other.is(step, 'ping')) there.push(step);
    }
    return [make('h2', '', `The other run, ${other.title}, has here`), steps(other, there, comparison.visit)];
  }
}
