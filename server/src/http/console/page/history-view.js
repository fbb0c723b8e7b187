// The history of one key or transaction: its events, timers, messages and job attempts, as `waltz history` prints them.

import { ask } from './api.js';
import { choose, labelled, linkTo, make, select } from './dom.js';
import { moment } from './words.js';

const HELP = 'Enter a lock, tag, label or JSON field such as order=17, or a transaction or job such as 0/4711.';

export class HistoryView {
  name = 'history';
  title = 'History';
  find = Object.assign(make('input', ''), { placeholder: 'order=17', title: HELP, required: true, spellcheck: false });
  #log = select([['default', 'default']]);
  #partition = Object.assign(make('input', ''), { placeholder: 'all', size: 5 });
  #result = make('div', 'history');

  constructor() {
    const form = make('form', 'tools', labelled('What happened to', this.find), labelled('in log', this.#log), labelled('partition', this.#partition), make('button', '', 'Search'));
    form.addEventListener('submit', (event) => {
      event.preventDefault();
      const parameters = new URLSearchParams({ log: this.#log.value, subject: this.find.value.trim(), partition: this.#partition.value.trim() });
      if (location.hash === `#${this.name}?${parameters}`) this.show(parameters);
      else location.hash = `${this.name}?${parameters}`;
    });
    this.element = make('section', '', form, this.#result);
  }

  update(cluster) {
    if (cluster.logs.length) choose(this.#log, cluster.logs.map(({ log }) => [log, log]));
  }

  async show(parameters) {
    const { log = 'default', subject = '', partition = '' } = Object.fromEntries(parameters);
    choose(this.#log, [[log, log]], log);
    [this.find.value, this.#partition.value] = [subject, partition];
    // A later search removes this element, so a late answer changes nothing.
    const waiting = make('p', 'quiet', subject ? 'Searching …' : HELP);
    this.#result.replaceChildren(waiting);
    if (!subject) return;
    try {
      const query = new URLSearchParams({ subject, ...(partition && { partition }) });
      waiting.replaceWith(...sections(log, subject, await ask(`/v1/logs/${encodeURIComponent(log)}/history?${query}`)));
    } catch (error) {
      waiting.replaceWith(make('p', 'wrong-text', error.message));
    }
  }
}

function sections(log, subject, { entries, unfinished, related, notes }) {
  const list = (title, items) => (items.length ? [make('h2', '', title), make('ol', 'events', ...items)] : []);
  const others = related.filter((key) => key !== subject).flatMap((key) => [' ', linkTo('history', { log, subject: key }, key)]);
  return [
    ...(others.length ? [make('p', '', 'See also the history of', ...others)] : []),
    ...(entries.length ? list('What happened (UTC)', entries.map((entry) => entryItem(log, entry))) : [make('p', '', 'No transaction was found.')]),
    ...list('Unfinished now', unfinished.map(jobItem)),
    ...list('Why this may be incomplete', notes.map((note) => make('li', 'late', note))),
  ];
}

function entryItem(log, { time, partition, id, kind, text, detail }) {
  const link = linkTo('transactions', { log, partition, upto: id, id }, `${partition}/${id}`);
  return make('li', kind === 'failure' ? 'wrong' : '', make('time', '', time ? moment(time) : 'unknown'), link, ` ${text}`, detail ? make('code', 'detail', detail) : undefined);
}

function jobItem({ worker, job, state, next, error }) {
  const text = `worker ${worker}: job ${job} is ${state}${next ? `, due at ${moment(next)}` : ''}. `;
  return make('li', state === 'parked' ? 'wrong' : '', text, linkTo('workers', {}, 'Show the jobs'), error ? make('code', 'detail', error) : undefined);
}
