// Shows the records of a batch, each with the entity that it belongs to.

import { make } from './dom.js';
import { entityLink, isSame, nameOf } from './entity-links.js';
import { inOneLine, jsonElement } from './exact-json.js';
import { count } from './words.js';

/** A row shows only the beginning, so longer data is not worth parsing. */
const PARSED = 10000;

function textOf({ data, data_base64: base64 = '' }) {
  if (data === undefined) return base64;
  return data.length > PARSED ? data : inOneLine(data);
}

/** A transaction's data in one line. */
export function dataLine(transaction) {
  const owned = (record) => (record.entity && !record.note ? `${nameOf(record.entity)}: ${textOf(record)}` : textOf(record));
  const parts = transaction.records?.map(owned) ?? [textOf(transaction)];
  return [transaction.summary, ...parts].filter(Boolean).join(' | ');
}

function recordItem(log, record) {
  const { entity, note, header, data, data_base64: base64 } = record;
  const owner = entity && !note ? entityLink(log, entity) : make('span', 'quiet', note ? 'note' : `header ${header}`);
  return make('li', '', owner, data === undefined ? make('pre', 'json', `in base64: ${base64}`) : jsonElement(data));
}

/** Lists records. Given an entity, it folds away the records of all other entities. */
export function recordList(log, records, entity) {
  const isForeign = (record) => Boolean(entity && record.entity && !isSame(record.entity, entity));
  const list = (some) => make('ul', 'records', ...some.map((record) => recordItem(log, record)));
  const foreign = records.filter(isForeign);
  const folded = make('details', '', make('summary', '', `${count(foreign.length, 'record')} of other entities`));
  // A transaction of a busy partition has many, and a history has many transactions.
  folded.addEventListener('toggle', () => folded.append(list(foreign)), { once: true });
  return make('div', '', list(records.filter((record) => !isForeign(record))), foreign.length ? folded : undefined);
}
