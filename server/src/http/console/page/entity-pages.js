// Reads pages of keys and of changes. The address has the cursor of each, so the browser's history leads back.

import { ask } from './api.js';
import { entitiesOf, queryOf } from './entity-links.js';
import { parseKeeping } from './exact-json.js';

/** A page can be empty although more follows. This many such pages are skipped without a click. */
const MOST_SKIPPED = 20;

/** Asks a route of a log's entities. Changes stay JSON texts. */
export function askEntities(log, route, values, signal) {
  return ask(`${entitiesOf(log)}/${route}?${queryOf(values)}`, undefined, { signal, parse: (text) => parseKeeping('changes', text) });
}

/** Reads the first page from a cursor on that has something in its list `name`. */
export async function readPage(log, route, name, values, signal) {
  let page = await askEntities(log, route, values, signal);
  for (let skipped = 0; page.next && !page[name].length && skipped < MOST_SKIPPED; skipped += 1) {
    page = { ...page, ...(await askEntities(log, route, { ...values, cursor: page.next }, signal)) };
  }
  return page;
}
