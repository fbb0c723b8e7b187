// Names entities, and links to them from the other views.

import { ask } from './api.js';
import { linkTo, make } from './dom.js';

/** Where the routes of a log's entities begin. */
export const entitiesOf = (log) => `/v1/logs/${encodeURIComponent(log)}/entities`;

/** Leaves out what is undefined. Unlike other addresses, these keep empty texts, because a key can be empty. */
export const queryOf = (values) => new URLSearchParams(Object.entries(values).filter(([, value]) => value !== undefined));

export const entitiesAddress = (values) => `#entities?${queryOf(values)}`;

export const entitiesLink = (values, text, className = '') => Object.assign(make('a', className, text), { href: entitiesAddress(values) });

/** The kinds of a log's entities. There are none if they can't be read, which only leaves out some links. */
export const readKinds = (log) => ask(entitiesOf(log)).then(({ kinds }) => kinds.map(({ kind }) => kind), () => []);

/** The entity that a lock such as `account=ada` belongs to, if it has one of these kinds. */
export function entityOf(lock, kinds) {
  const kind = kinds.find((one) => lock.startsWith(`${one}=`));
  return kind === undefined ? undefined : { kind, key: lock.slice(kind.length + 1) };
}

/** `account=ada`. A repair of version 0.1.5 does not store the kind. */
export const nameOf = ({ kind, key }) => (kind === null ? `key ${key}` : `${kind}=${key}`);

export const isSame = (one, other) => one.key === other.key && (one.kind === other.kind || one.kind === null);

export function entityLink(log, { kind, key }, text = nameOf({ kind, key })) {
  return kind === null ? make('span', 'entity-link', text) : entitiesLink({ log, kind, key }, text, 'entity-link');
}

export const transactionLink = (log, partition, id, text = `${partition}/${id}`) => linkTo('transactions', { log, partition, upto: id, id }, text);
