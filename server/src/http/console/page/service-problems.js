// The problems of applications, for the first view: stalled services, failed jobs and overdue timers.
// A problem has a `kind` for its colour, a `text`, perhaps an `error` and a `remedy`, and the arguments of a `link`.

import { ask, pathOf, readWorkers } from './api.js';
import { linkTo, make } from './dom.js';
import { count, number, span } from './words.js';

/** Reading the workers loads their state from the log, so it is followed by a pause that grows with its duration. */
const SHORTEST_PAUSE = 10000;
const PAUSE_FACTOR = 10;
/** This many failed jobs of each worker are listed. */
const LISTED = 3;
/** A timer that has waited for fewer seconds is about to run. */
const OVERDUE = 60;

export function stallProblem({ description, instances, seconds, error, remedy, log, partition, transaction }) {
  const age = seconds < 120 ? '' : `, for ${span(seconds)}`;
  return {
    kind: 'wrong',
    text: `${description} (in ${instances.join(', ')}${age}).`,
    error: error ?? 'Only the role admin sees the error.',
    remedy,
    link: transaction !== null && ['transactions', { log, partition, upto: transaction, id: transaction }, 'Show the transaction'],
  };
}

export function problemItem({ kind, text, error, remedy, link }) {
  const details = [error ? make('code', 'detail', error) : undefined, remedy ? make('span', 'detail', remedy) : undefined];
  return make('li', kind, `${text} `, link ? linkTo(...link) : undefined, ...details);
}

async function problemsOf(worker) {
  const { log, name } = worker;
  const title = `worker ${name} in ${log}`;
  const link = ['workers', {}, 'Show the jobs'];
  if (worker.error) return [{ kind: 'wrong', text: `${title} can't be read.`, error: worker.error }];
  const retrying = worker.retrying ? (await ask(`${pathOf(log, name)}/jobs?state=retrying&limit=${LISTED}`)).jobs : [];
  const problems = [...worker.parked_jobs, ...retrying].slice(0, LISTED).map(({ job, key, attempts, error, state = 'parked' }) => ({
    kind: state === 'parked' ? 'wrong' : 'late',
    text: `${title}: job ${job}${key ? ` with the key ${key}` : ''} is ${state} after ${count(attempts, 'attempt')}.`,
    error,
    link: ['history', { log, subject: job }, 'Show its history'],
  }));
  if (worker.parked + worker.retrying > LISTED) {
    problems.push({ kind: 'late', text: `${title} has ${number(worker.parked)} parked and ${number(worker.retrying)} retrying jobs in all.`, link });
  }
  const idle = worker.processes ? '' : ', and no process runs it';
  if (worker.overdue_seconds >= OVERDUE) {
    problems.push({ kind: 'wrong', text: `${title} has ${count(worker.overdue_timers, 'overdue timer')}, the oldest for ${span(worker.overdue_seconds)}${idle}.`, link });
  } else if (idle && worker.backlog > worker.parked && worker.age_seconds >= OVERDUE) {
    problems.push({ kind: 'late', text: `${title} has ${count(worker.backlog, 'unfinished job')}${idle}.`, link });
  }
  return problems;
}

async function problemsIn(log) {
  try {
    return (await Promise.all((await readWorkers(log)).map(problemsOf))).flat();
  } catch (error) {
    return [{ kind: 'late', text: `the workers of ${log} can't be read.`, error: error.message }];
  }
}

export class WorkerProblems {
  #found = [{ kind: 'quiet', text: 'The workers are being read …' }];
  #nextRead = 0;

  /** Returns the problems that were found last, and starts another read if one is due. */
  poll(logs) {
    if (!logs.size) return [];
    if (Date.now() >= this.#nextRead) this.#read(logs);
    return this.#found;
  }

  async #read(logs) {
    const began = Date.now();
    this.#nextRead = Infinity;
    this.#found = (await Promise.all([...logs].map(problemsIn))).flat();
    this.#nextRead = Date.now() + Math.max(SHORTEST_PAUSE, PAUSE_FACTOR * (Date.now() - began));
  }
}
