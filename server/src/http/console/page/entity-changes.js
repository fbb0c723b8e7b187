// A page of one entity's changes as a table, with a row for each transaction.

import { make } from './dom.js';
import { entityLink, transactionLink } from './entity-links.js';
import { jsonElement } from './exact-json.js';
import { moment, number } from './words.js';

const HEADINGS = ['time in UTC', 'transaction', 'changes', 'committed with'];
/** Further entities of a decision are folded away. */
const FEW = 4;

const folded = (title, ...children) => make('details', '', make('summary', '', title), ...children);

function timeOf(time) {
  return time ? make('time', '', moment(time)) : make('span', 'quiet', 'unknown time');
}

function repairNote(log, partition, { id, time, reason, replaced }) {
  const when = time ? ` at ${moment(time).slice(0, -4)}` : '';
  return make('div', 'repair',
    make('strong', '', 'Repaired'), ' by ', transactionLink(log, partition, id), when, make('div', '', make('q', '', reason)),
    replaced.length ? folded('What it replaced', ...replaced.map(jsonElement)) : undefined);
}

function othersCell(log, others) {
  const links = others.map((other) => entityLink(log, other));
  const rest = links.splice(FEW);
  return make('td', 'others', ...links, rest.length ? folded(`${number(rest.length)} more`, ...rest) : undefined);
}

function row(log, partition, { id, time, changes, others, repair, unreadable }) {
  return make('tr', unreadable ? 'wrong' : repair ? 'late' : '',
    make('td', 'when', timeOf(time)),
    make('td', 'transaction', transactionLink(log, partition, id)),
    make('td', 'own', ...changes.map(jsonElement),
      unreadable ? make('p', 'wrong-text', make('strong', '', 'Unreadable'), `: ${unreadable}`) : undefined,
      repair && !changes.length && !unreadable ? make('p', 'quiet', 'No change: the repair skips this transaction.') : undefined,
      repair && repairNote(log, partition, repair)),
    othersCell(log, others));
}

export function changesTable(log, { partition, entries }) {
  const head = make('tr', '', ...HEADINGS.map((text) => make('th', '', text)));
  return make('table', 'changes', make('thead', '', head), make('tbody', '', ...entries.map((entry) => row(log, partition, entry))));
}
