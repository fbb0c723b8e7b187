// The workers of all logs and their unfinished jobs, which an operator can park, retry or discard.

import { amend, remember } from './address.js';
import { ask, pathOf } from './api.js';
import { button, escaped, labelled, linkTo, make, select } from './dom.js';
import { Filters } from './filters.js';
import { plainId } from './ids.js';
import { Table } from './table.js';
import { count, moment, number, span } from './words.js';
import { WorkerPolls } from './worker-polls.js';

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
  { name: 'state', width: '8em', value: (row) => STATE_NAMES.indexOf(row.state), text: (row) => row.state, show: (row) => row.state },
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
async function withJobs(worker, readJobs, state) {
  if (worker.error) return worker;
  try {
    return { ...worker, page: await readJobs({ limit: LIMIT, ...(state && { state }) }) };
  } catch (error) {
    return { ...worker, error: error.message };
  }
}

export class WorkersView {
  name = 'workers';
  title = 'Workers';
  #summary = make('output', 'quiet');
  #state = select([['', 'all'], ...STATE_NAMES.map((state) => [state, state])], '');
  #workers = new WorkerPolls((worker, readJobs) => withJobs(worker, readJobs, this.#state.value), () => this.#list());
  #dialog = make('dialog', 'operate');
  #filters;
  #cluster;
  /** The log, worker and id of the job whose dialog is open. */
  #chosen;
  #told;

  constructor() {
    this.table = new Table('Unfinished jobs', COLUMNS, ({ log, worker, job }) => amend({ in: log, worker, job }));
    this.#filters = new Filters(this.table, 'Filter: a worker, a key, a job such as 0/17', () => this.update(this.#cluster));
    this.find = this.#filters.find;
    this.#state.addEventListener('change', () => {
      remember({ state: this.#state.value });
      this.#reset();
      this.#list();
    });
    this.#dialog.addEventListener('cancel', () => this.#leaveJob());
    const tools = make('div', 'tools', labelled('State', this.#state), ...this.#filters.elements, this.#summary);
    this.element = make('section', 'listing', tools, this.table.element, this.#dialog);
  }

  get polls() {
    return this.#workers.all;
  }

  /** `worker` and `job` open a job's dialog. Its log is `in`, or else the `log` of the filter. */
  show(parameters) {
    this.#filters.show(parameters);
    const state = STATES.has(parameters.get('state')) ? parameters.get('state') : '';
    if (state !== this.#state.value) this.#reset();
    this.#state.value = state;
    const [worker, job] = [parameters.get('worker'), parameters.get('job')];
    this.#chosen = worker && job ? { log: parameters.get('in') || this.#filters.log || 'default', worker, job: plainId(job) } : undefined;
  }

  update(cluster) {
    this.#cluster = cluster;
    this.#filters.update(cluster);
    this.#workers.watch(cluster.workerLogs.filter((log) => this.#filters.hasLog(log)));
    this.#list();
  }

  hide() {
    this.#dialog.close();
  }

  close() {
    this.#filters.clearWords();
  }

  #reset() {
    for (const poll of this.polls) poll.reset();
  }

  #list() {
    const workers = this.#workers.values;
    const isRead = this.#cluster.isKnown && this.polls.every((poll) => poll.value);
    const lines = [...workers.map(summary), ...(isRead ? [] : [make('div', '', 'The workers are being read …')])];
    if (this.#cluster.closed) lines.push(make('div', 'wrong-text', 'Workers of closed partitions may be missing.'));
    if (!lines.length) lines.push(make('div', '', this.#filters.log ? 'This log has no worker.' : 'No log has a worker.'));
    if (lines.map((line) => line.textContent).join('') !== this.#summary.textContent) this.#summary.replaceChildren(...lines);
    const rows = workers.flatMap(({ name, log, page }) =>
      (page?.jobs ?? []).map((job) => ({ ...job, worker: name, log, jobKey: job.key ?? '', key: `${log}/${name}/${job.job}` })));
    this.table.set(rows);
    if (!this.#chosen) return this.#dialog.close();
    const { log, worker, job } = this.#chosen;
    const row = rows.find(({ key }) => key === `${log}/${worker}/${job}`);
    if (row || isRead) this.#showJob(row ?? this.#chosen);
  }

  #leaveJob() {
    this.#chosen = undefined;
    remember({ in: undefined, worker: undefined, job: undefined });
    this.#dialog.close();
  }

  /** Opens the dialog of a job, or keeps it current. A job that is not listed has no `state`. */
  #showJob({ log, worker, job, state, error }) {
    const told = JSON.stringify([log, worker, job, state, error]);
    if (this.#dialog.open && told === this.#told) return;
    this.#told = told;
    const failure = make('p', 'wrong-text');
    const act = (action) => async () => {
      try {
        await ask(`${pathOf(log, worker)}/${action}?job=${job}`, {});
        for (const poll of this.polls) poll.again();
        if (this.#chosen?.job === job && this.#dialog.open) this.#leaveJob();
      } catch (refusal) {
        failure.textContent = escaped(refusal.message);
      }
    };
    const discard = button('Discard for good', act('discard'));
    discard.classList.add('danger');
    // Timers and messages can be parked only once they have become jobs.
    const park = ['undelivered', 'scheduled'].includes(state) ? undefined : button('Park', act('park'));
    const actions = state ? [discard, state === 'parked' ? button('Retry', act('retry')) : park] : [];
    const title = `Job ${job} of ${worker}`;
    this.#dialog.replaceChildren(
      make('h2', '', title),
      ...(error ? [make('pre', 'said', error)] : []),
      make('p', '', STATES.get(state) ?? 'This job is not among the listed ones. It may have ended.', ' ', linkTo('history', { log, subject: job }, 'History of this job')),
      failure,
      make('p', 'choices', button('Cancel', () => this.#leaveJob()), ...actions));
    this.#dialog.ariaLabel = title;
    if (!this.#dialog.open) this.#dialog.showModal();
  }
}
