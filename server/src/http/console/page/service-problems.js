// The problems of applications, for the first view: stalled services, failed jobs and overdue timers.
// A problem has a `kind` for its colour, a `text`, perhaps an `error` and a `remedy`, and `links`, each with the arguments of `linkTo`.

import { linkTo, make } from './dom.js';
import { count, number, span } from './words.js';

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
    links: transaction === null ? [] : [['transactions', { log, partition, upto: transaction, id: transaction }, 'Show the transaction']],
  };
}

export function problemItem({ kind, text, error, remedy, links = [] }) {
  const details = [error ? make('code', 'detail', error) : undefined, remedy ? make('span', 'detail', remedy) : undefined];
  return make('li', kind, text, ...links.flatMap((link) => [' ', linkTo(...link)]), ...details);
}

export async function workerProblems(worker, readJobs) {
  const { log, name } = worker;
  const title = `worker ${name} in ${log}`;
  const links = [['workers', { log, find: name }, 'Show the jobs']];
  if (worker.error) return [{ kind: 'wrong', text: `${title} can't be read.`, error: worker.error }];
  const retrying = worker.retrying ? (await readJobs({ state: 'retrying', limit: LISTED })).jobs : [];
  const problems = [...worker.parked_jobs, ...retrying].slice(0, LISTED).map(({ job, key, attempts, error, state = 'parked' }) => ({
    kind: state === 'parked' ? 'wrong' : 'late',
    text: `${title}: job ${job}${key ? ` with the key ${key}` : ''} is ${state} after ${count(attempts, 'attempt')}.`,
    error,
    links: [
      ['workers', { log, worker: name, job }, state === 'parked' ? 'Retry or discard…' : 'Park or discard…'],
      ['history', { log, subject: job }, 'Show its history'],
    ],
  }));
  if (worker.parked + worker.retrying > LISTED) {
    problems.push({ kind: 'late', text: `${title} has ${number(worker.parked)} parked and ${number(worker.retrying)} retrying jobs in all.`, links });
  }
  const idle = worker.processes ? '' : ', and no process runs it';
  if (worker.overdue_seconds >= OVERDUE) {
    problems.push({ kind: 'wrong', text: `${title} has ${count(worker.overdue_timers, 'overdue timer')}, the oldest for ${span(worker.overdue_seconds)}${idle}.`, links });
  } else if (idle && worker.backlog > worker.parked && worker.age_seconds >= OVERDUE) {
    problems.push({ kind: 'late', text: `${title} has ${count(worker.backlog, 'unfinished job')}${idle}.`, links });
  }
  return problems;
}
