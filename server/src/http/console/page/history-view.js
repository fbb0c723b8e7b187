// The history of one key or transaction: its events, timers, messages and job attempts, as `waltz history` prints them.

import { ask } from './api.js';
import { choose, labelled, linkTo, make, select } from './dom.js';
import { entityLink, entityOf, readKinds, transactionLink } from './entity-links.js';
import { inOneLine } from './exact-json.js';
import { partitionsWith, plainId, readId } from './ids.js';
import { recordList } from './records.js';
import { moment } from './words.js';

const HELP = 'Enter a lock, tag, label or JSON field such as order=17, or a transaction or job such as 0/4711.';

export class HistoryView {
  name = 'history';
  title = 'History';
  find = Object.assign(make('input', ''), { placeholder: 'order=17', title: HELP, required: true, spellcheck: false });
  #log = select([['default', 'default']]);
  #partition = Object.assign(make('input', ''), { placeholder: 'all', size: 5 });
  #result = make('div', 'history');
  #cluster;

  constructor() {
    const form = make('form', 'tools', labelled('What happened to', this.find), labelled('in log', this.#log), labelled('partition', this.#partition), make('button', '', 'Search'));
    form.addEventListener('submit', (event) => {
      event.preventDefault();
      const parameters = new URLSearchParams({ log: this.#log.value, subject: this.#subject(), partition: this.#partition.value.trim() });
      if (location.hash === `#${this.name}?${parameters}`) this.show(parameters);
      else location.hash = `${this.name}?${parameters}`;
    });
    this.element = make('section', '', form, this.#result);
  }

  /** Adds the partition to an id that lacks it, if the form names one or only one has that id. */
  #subject() {
    const text = this.find.value.trim();
    const { partition, id } = readId(text) ?? {};
    if (!id || partition) return plainId(text);
    const named = this.#partition.value.trim();
    const partitions = named ? [named] : partitionsWith(this.#cluster, this.#log.value, id);
    return partitions.length === 1 ? `${partitions[0]}/${id}` : text;
  }

  update(cluster) {
    this.#cluster = cluster;
    if (cluster.logs.length) choose(this.#log, cluster.logs.map(({ log }) => [log, log]));
  }

  async show(parameters) {
    const { log = 'default', subject = '', partition = '', before } = Object.fromEntries(parameters);
    choose(this.#log, [[log, log]], log);
    [this.find.value, this.#partition.value] = [subject, partition];
    // A later search removes this element, so a late answer changes nothing.
    const waiting = make('p', 'quiet', subject ? 'Searching …' : HELP);
    this.#result.replaceChildren(waiting);
    if (!subject) return;
    try {
      const query = new URLSearchParams({ subject: plainId(subject), ...(partition && { partition }), ...(before && { before }) });
      const [timeline, kinds] = await Promise.all([ask(`/v1/logs/${encodeURIComponent(log)}/history?${query}`), readKinds(log)]);
      waiting.replaceWith(...sections({ log, subject, partition, before }, timeline, kinds));
    } catch (error) {
      waiting.replaceWith(make('p', 'wrong-text', error.message));
    }
  }
}

function sections({ log, subject, partition, before }, { entries, unfinished, related, notes, older }, kinds) {
  const list = (title, items) => (items.length ? [make('h2', '', title), make('ol', 'events', ...items)] : []);
  const entity = entityOf(subject, kinds);
  const others = related.filter((key) => key !== subject).flatMap((key) => {
    const its = entityOf(key, kinds);
    return [' ', linkTo('history', { log, subject: key }, key), ...(its ? [' (', entityLink(log, its, 'entity'), ')'] : [])];
  });
  const turn = (to, text) => Object.assign(linkTo('history', { log, subject, partition, before: to }, text), { className: 'button' });
  return [
    ...(entity ? [make('p', '', `${subject} is an entity. `, entityLink(log, entity, 'Show its own changes'))] : []),
    ...(others.length ? [make('p', '', 'See also the history of', ...others)] : []),
    ...(older || before ? [make('p', 'pager', older && turn(older, '← Older transactions'), before && turn(undefined, 'Newest transactions'))] : []),
    ...(entries.length ? list('What happened (UTC)', entries.map((entry) => entryItem(log, entry, entity))) : [make('p', '', 'No transaction was found.')]),
    ...list('Unfinished now', unfinished.map((job) => jobItem(log, job))),
    ...list('Why this may be incomplete', notes.map((note) => make('li', 'late', note))),
  ];
}

function entryItem(log, { time, partition, id, kind, text, detail, cut, records, summary }, entity) {
  const link = transactionLink(log, partition, id);
  const shown = detail ? make('code', 'detail', inOneLine(detail), ...(cut ? [' ', transactionLink(log, partition, id, 'Show all of it')] : [])) : undefined;
  return make('li', kind === 'failure' ? 'wrong' : '', make('time', '', time ? moment(time) : 'unknown'), link, ` ${text}${summary && summary !== detail ? `: ${summary}` : ''}`,
    records?.length ? recordList(log, records, entity) : shown);
}

function jobItem(log, { worker, job, state, next, error }) {
  const text = `worker ${worker}: job ${job} is ${state}${next ? `, due at ${moment(next)}` : ''}. `;
  return make('li', state === 'parked' ? 'wrong' : '', text, linkTo('workers', { log, worker, job }, 'Show the job'), error ? make('code', 'detail', error) : undefined);
}
