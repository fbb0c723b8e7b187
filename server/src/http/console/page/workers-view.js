// The workers of all logs and their parked jobs, which an operator can retry or discard.

import { ask } from './api.js';
import { button, escaped, make } from './dom.js';
import { Table } from './table.js';
import { count, number, span } from './words.js';

/** Milliseconds between two reads. Each one loads the workers' state from the log. */
const REFRESH = 10000;

const COLUMNS = [
  { name: 'worker', width: 'minmax(6em, 1fr)', value: (row) => row.worker },
  { name: 'log', isExtra: true, width: 'minmax(6em, 1fr)', value: (row) => row.log },
  { name: 'parked job', width: '9em', value: (row) => row.job },
  { name: 'key', isExtra: true, width: 'minmax(6em, 1fr)', value: (row) => row.jobKey },
  { name: 'attempts', isExtra: true, width: '7em', isNumber: true, value: (row) => row.attempts, show: (row) => number(row.attempts) },
  { name: 'error', width: 'minmax(10em, 4fr)', value: (row) => row.error },
];

const workersOf = (log) => `/v1/logs/${encodeURIComponent(log)}/workers`;

function summary(worker) {
  const backlog = `${worker.has_more ? 'over ' : ''}${count(worker.backlog, 'unfinished job')}`;
  const age = worker.backlog ? ` (the oldest for ${span(worker.age_seconds)})` : '';
  const state = worker.error ?? `${backlog}${age}, ${number(worker.parked)} parked, ${count(worker.timers, 'timer')}`;
  return make('div', worker.error ? 'wrong-text' : '', `${worker.name} in ${worker.log}: ${state}`);
}

export class WorkersView {
  name = 'workers';
  title = 'Workers';
  #summary = make('output', 'quiet');
  #nextRead = 0;

  constructor() {
    this.table = new Table('Parked jobs', COLUMNS, (row) => this.#open(row));
    this.element = make('section', 'listing', make('div', 'tools', this.#summary), this.table.element);
  }

  async update(cluster) {
    const logs = new Set(cluster.consumers.filter(({ name }) => name.startsWith('worker.')).map(({ log }) => log));
    if (Date.now() < this.#nextRead) return;
    this.#nextRead = Infinity;
    try {
      const read = async (log) => (await ask(workersOf(log))).workers.map((worker) => ({ ...worker, log }));
      const workers = (await Promise.all([...logs].map(read))).flat();
      this.#summary.replaceChildren(...(workers.length ? workers.map(summary) : ['No log has a worker.']));
      this.table.set(workers.flatMap(({ name, log, parked_jobs: jobs }) =>
        jobs.map((job) => ({ ...job, worker: name, log, jobKey: job.key ?? '', key: `${log}/${name}/${job.job}` }))));
    } catch (error) {
      this.#summary.replaceChildren(make('span', 'wrong-text', error.message));
    }
    this.#nextRead = logs.size ? Date.now() + REFRESH : 0;
  }

  #open(row) {
    const failure = make('p', 'wrong-text');
    const act = (action) => async () => {
      try {
        await ask(`${workersOf(row.log)}/${encodeURIComponent(row.worker)}/${action}?job=${row.job}`, {});
        this.#nextRead = 0;
        dialog.close();
      } catch (error) {
        failure.textContent = escaped(error.message);
      }
    };
    const discard = button('Discard for good', act('discard'));
    discard.classList.add('danger');
    const title = `Job ${row.job} of ${row.worker}`;
    const dialog = make('dialog', 'operate',
      make('h2', '', title),
      make('pre', 'said', row.error),
      make('p', '', 'Later jobs with the same key wait until this one has succeeded or is discarded.'),
      failure,
      make('p', 'choices', button('Cancel', () => dialog.close()), discard, button('Retry', act('retry'))));
    dialog.setAttribute('aria-label', title);
    dialog.addEventListener('close', () => dialog.remove());
    document.body.append(dialog);
    dialog.showModal();
  }
}
