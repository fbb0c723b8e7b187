// The workers of all logs and their unfinished jobs, which an operator can park, retry or discard.

import { ask, pathOf, readWorkers } from './api.js';
import { button, escaped, labelled, linkTo, make, select } from './dom.js';
import { Table } from './table.js';
import { count, moment, number, span } from './words.js';

/** Milliseconds between two reads. Each one loads the workers' state from the log. */
const REFRESH = 10000;
/** The most jobs that are read of each worker. */
const LIMIT = 1000;

/** The states of jobs in the order of the table, and what each means. */
const STATES = new Map([
  ['parked', 'Later jobs with the same key wait until this one has succeeded or is discarded.'],
  ['running', 'Its handler is running. Parking or discarding the job does not stop the handler.'],
  ['retrying', 'An attempt has failed, and the job will run again.'],
  ['ready', 'It runs as soon as a process has a free handler.'],
  ['waiting', 'It waits for an earlier job with the same key.'],
  ['undelivered', 'This message has not reached its partition yet.'],
  ['scheduled', 'This timer is not due yet.'],
]);
const STATE_NAMES = [...STATES.keys()];

const COLUMNS = [
  { name: 'state', width: '8em', value: (row) => STATE_NAMES.indexOf(row.state), show: (row) => row.state },
  { name: 'worker', width: 'minmax(6em, 1fr)', value: (row) => row.worker },
  { name: 'log', isExtra: true, width: 'minmax(6em, 1fr)', value: (row) => row.log },
  { name: 'job', width: '9em', value: (row) => row.job },
  { name: 'event', isExtra: true, width: 'minmax(6em, 1fr)', value: (row) => row.event ?? '' },
  { name: 'key', isExtra: true, width: 'minmax(6em, 1fr)', value: (row) => row.jobKey },
  { name: 'attempts', isExtra: true, width: '7em', isNumber: true, value: (row) => row.attempts, show: (row) => number(row.attempts) },
  { name: 'next (UTC)', isExtra: true, width: '14em', value: (row) => (row.next ? moment(row.next) : '') },
  { name: 'error', width: 'minmax(10em, 4fr)', value: (row) => row.error ?? '' },
];

function summary(worker) {
  const backlog = `${worker.has_more ? 'over ' : ''}${count(worker.backlog, 'unfinished job')}`;
  const age = worker.backlog ? ` (the oldest for ${span(worker.age_seconds)})` : '';
  const parts = [
    `${backlog}${age}, ${number(worker.parked)} parked, ${count(worker.timers, 'timer')}`,
    worker.has_started && !worker.processes && 'no process runs it',
    !worker.has_started && 'it has never started',
    worker.needs_upgrade && 'it needs `waltz worker upgrade`',
    worker.without_key && `${count(worker.without_key, 'job')} without the key ${worker.key}`,
    worker.page?.has_more && `the table has only the first ${number(LIMIT)}`,
  ];
  const state = worker.error ?? parts.filter(Boolean).join('; ');
  return make('div', worker.error ? 'wrong-text' : '', `${worker.name} in ${worker.log}: ${state}`);
}

/** Adds a worker's jobs as `page`, or else the reason why they can't be read as `error`. */
async function withJobs(worker, state) {
  if (worker.error) return worker;
  try {
    return { ...worker, page: await ask(`${pathOf(worker.log, worker.name)}/jobs?limit=${LIMIT}${state && `&state=${state}`}`) };
  } catch (error) {
    return { ...worker, error: error.message };
  }
}

export class WorkersView {
  name = 'workers';
  title = 'Workers';
  #summary = make('output', 'quiet');
  #state = select([['', 'all'], ...STATE_NAMES.map((state) => [state, state])], '');
  #nextRead = 0;
  #isReading = false;

  constructor() {
    this.table = new Table('Unfinished jobs', COLUMNS, (row) => this.#open(row));
    this.#state.addEventListener('change', () => {
      this.#nextRead = 0;
    });
    this.element = make('section', 'listing', make('div', 'tools', labelled('State', this.#state), this.#summary), this.table.element);
  }

  async update(cluster) {
    const logs = cluster.workerLogs;
    if (this.#isReading || Date.now() < this.#nextRead) return;
    // A change during the read resets this, and so causes another read.
    this.#nextRead = Infinity;
    this.#isReading = true;
    try {
      const listed = (await Promise.all([...logs].map(readWorkers))).flat();
      const workers = await Promise.all(listed.map((worker) => withJobs(worker, this.#state.value)));
      this.#summary.replaceChildren(...(workers.length ? workers.map(summary) : ['No log has a worker.']));
      this.table.set(workers.flatMap(({ name, log, page }) =>
        (page?.jobs ?? []).map((job) => ({ ...job, worker: name, log, jobKey: job.key ?? '', key: `${log}/${name}/${job.job}` }))));
    } catch (error) {
      this.#summary.replaceChildren(make('span', 'wrong-text', error.message));
    }
    this.#isReading = false;
    this.#nextRead = logs.size && this.#nextRead ? Date.now() + REFRESH : 0;
  }

  #open(row) {
    const failure = make('p', 'wrong-text');
    const act = (action) => async () => {
      try {
        await ask(`${pathOf(row.log, row.worker)}/${action}?job=${row.job}`, {});
        this.#nextRead = 0;
        dialog.close();
      } catch (error) {
        failure.textContent = escaped(error.message);
      }
    };
    const discard = button('Discard for good', act('discard'));
    discard.classList.add('danger');
    // Timers and messages can be parked only once they have become jobs.
    const park = ['undelivered', 'scheduled'].includes(row.state) ? undefined : button('Park', act('park'));
    const title = `Job ${row.job} of ${row.worker}`;
    const history = linkTo('history', { log: row.log, subject: row.job }, 'History of this job');
    history.addEventListener('click', () => dialog.close());
    const dialog = make('dialog', 'operate',
      make('h2', '', title),
      row.error ? make('pre', 'said', row.error) : undefined,
      make('p', '', STATES.get(row.state), ' ', history),
      failure,
      make('p', 'choices', button('Cancel', () => dialog.close()), discard, row.state === 'parked' ? button('Retry', act('retry')) : park));
    dialog.setAttribute('aria-label', title);
    dialog.addEventListener('close', () => dialog.remove());
    document.body.append(dialog);
    dialog.showModal();
  }
}
