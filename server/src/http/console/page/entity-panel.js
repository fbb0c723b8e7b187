// One entity: a page of its own changes, and its timers and jobs beside them.

import { button, linkTo, make, renew } from './dom.js';
import { changesTable } from './entity-changes.js';
import { entitiesAddress, entitiesLink, nameOf } from './entity-links.js';
import { askEntities, readPage } from './entity-pages.js';
import { Poll } from './poll.js';
import { count, moment } from './words.js';

const PAGE = 50;

export class EntityPanel {
  #head = make('div', 'entity-head');
  #notices = make('ul', 'events notices');
  #changes = make('div', 'entity-changes');
  #jobs = make('aside', 'entity-jobs');
  /** The parameters of the address. */
  #wanted;
  #page;
  #reading;
  /** What the notices and the jobs were last drawn from. Drawing them again would end a selection of their text. */
  #drawn = new Map();
  #newest = new Poll('the entity', (signal) => this.#ask('changes', { order: 'newest', limit: 1 }, signal), () => this.#drawNotices());
  #unfinished = new Poll('the entity’s timers and jobs', (signal) => this.#ask('jobs', {}, signal), () => this.#drawJobs());

  constructor() {
    this.#notices.setAttribute('aria-live', 'polite');
    this.#jobs.setAttribute('aria-label', 'Timers and jobs');
    this.element = make('article', 'entity', this.#head, this.#notices, make('div', 'entity-body', this.#changes, this.#jobs));
  }

  /** An entity that could not be read has nothing to keep current. */
  get polls() {
    return this.#page ? [this.#newest, this.#unfinished] : [];
  }

  async show(wanted) {
    const { log, kind, key, order = 'newest', limit = PAGE, cursor } = wanted;
    if (['log', 'kind', 'key'].some((name) => wanted[name] !== this.#wanted?.[name])) this.hide();
    this.#reading?.abort();
    const { signal } = (this.#reading = new AbortController());
    [this.#wanted, this.#page] = [wanted, undefined];
    this.#drawn.clear();
    this.#jobs.hidden = false;
    this.#drawHead();
    this.#drawNotices();
    this.#drawJobs();
    this.#changes.replaceChildren(make('p', 'quiet', 'Reading …'));
    const page = await readPage(log, 'changes', 'entries', { kind, key, order, limit, cursor }, signal).catch((error) => error);
    if (signal.aborted) return;
    this.#jobs.hidden = page instanceof Error;
    if (page instanceof Error) return this.#changes.replaceChildren(make('p', 'wrong-text', page.message), this.#pager());
    this.#page = page;
    this.#drawHead();
    this.#drawNotices();
    const isEmpty = !page.entries.length;
    this.#changes.replaceChildren(this.#pager(), ...(isEmpty ? [make('p', '', this.#whyEmpty())] : [changesTable(log, page), this.#pager()]));
    this.element.scrollTop = 0;
  }

  hide() {
    this.#reading?.abort();
    this.#page = undefined;
    this.#newest.reset();
    this.#unfinished.reset();
  }

  #ask(route, values, signal) {
    const { log, kind, key } = this.#wanted;
    return askEntities(log, route, { kind, key, ...values }, signal);
  }

  #whyEmpty() {
    if (this.#page.next) return 'No change was found on this page, but the history goes on.';
    if (this.#wanted.cursor) return 'There are no further changes.';
    return this.#page.trimmed === undefined ? 'This entity has no changes.' : 'No change of this entity is left in the log.';
  }

  #drawHead() {
    const { log, kind, key, prefix, keys } = this.#wanted;
    const { partition = null, version } = this.#page ?? {};
    const facts = [`log ${log}`, partition !== null && `partition ${partition}`, version && `version ${version}`].filter(Boolean);
    this.#head.replaceChildren(
      make('p', 'back', entitiesLink({ log, kind, prefix, keys }, `← Keys of ${kind}`)),
      make('h2', '', make('span', 'quiet', `${kind}=`), key),
      make('p', 'quiet', `${facts.join(' · ')} · `, linkTo('history', { log, subject: nameOf({ kind, key }) }, 'History of the key')));
  }

  /** Links to the first and the next page, and to the other order. */
  #pager() {
    const { order = 'newest', cursor } = this.#wanted;
    const [next, other] = order === 'newest' ? ['Older', 'oldest'] : ['Newer', 'newest'];
    const link = (values, text, className = 'button') => entitiesLink({ ...this.#wanted, cursor: undefined, ...values }, text, className);
    const entries = this.#page?.entries.length;
    const end = this.#page?.next ? '' : cursor ? ', on the last page' : ' in all';
    return make('p', 'pager',
      entries ? make('span', 'quiet', `${count(entries, 'transaction')}${end}, ${order} first · `, link({ order: other }, `Show ${other} first`, '')) : undefined,
      cursor ? link({}, '← First page') : undefined,
      this.#page?.next ? link({ cursor: this.#page.next }, `${next} changes →`) : undefined);
  }

  /** Gives an element other children if their source has changed. */
  #redraw(element, source, children) {
    const text = JSON.stringify(source);
    if (this.#drawn.get(element) !== text) renew(element, ...children());
    this.#drawn.set(element, text);
  }

  #drawNotices() {
    const [page, newest] = [this.#page, this.#newest.value];
    const isNewer = page && newest && placeOf(newest.version) > placeOf(page.version);
    // Nobody can decide on a blocked entity, so its newest transaction is usually the cause. That may be on another page.
    const entries = [...(page && !isNewer ? page.entries : []), ...(newest?.entries ?? [])];
    const blocking = [...new Set(entries.filter((entry) => entry.unreadable).map((entry) => entry.id))];
    const version = isNewer ? newest.version : undefined;
    this.#redraw(this.#notices, [blocking, page?.trimmed, version], () => [
      ...(blocking.length ? [notice('wrong', 'This entity is blocked.', ...blockedBy(blocking, (page ?? newest).partition))] : []),
      ...(page?.trimmed === undefined ? [] : [notice('wrong', 'This history is incomplete.', trimmedUpTo(page))]),
      ...(isNewer ? [notice('late', 'The entity has changed.', `This page shows version ${page.version}, and the current one is ${version}. `, button('Show the current version', () => this.#restart()))] : []),
    ]);
  }

  #restart() {
    if (this.#wanted.cursor) location.hash = entitiesAddress({ ...this.#wanted, cursor: undefined });
    else this.show(this.#wanted);
  }

  #drawJobs() {
    const { value, error } = this.#unfinished;
    const { log } = this.#wanted;
    this.#redraw(this.#jobs, [value, error?.message], () => {
      const title = make('h3', '', 'Timers and jobs');
      if (error) return [title, make('p', 'wrong-text', error.message)];
      if (!value) return [title, make('p', 'quiet', 'Reading …')];
      const more = value.has_more ? [make('p', 'quiet', 'There may be more. ', linkTo('workers', { log }, 'Show all jobs'))] : [];
      return [title, value.jobs.length ? make('ul', 'events', ...value.jobs.map((job) => jobItem(log, job))) : make('p', 'quiet', 'None is pending.'), ...more];
    });
  }
}

/** Orders versions, which are `none`, an id, or an id with its log. */
const placeOf = (version) => (/^\d/.test(version) ? parseInt(version, 10) : -1);

const notice = (kind, title, ...rest) => make('li', kind, make('strong', '', title), ' ', ...rest);

function blockedBy(ids, partition) {
  const named = `${ids.length === 1 ? 'transaction' : 'transactions'} ${ids.map((id) => `${partition}/${id}`).join(', ')}`;
  return [`Applications can’t read it or decide on it until an admin has repaired ${named} with `, make('code', '', 'waltz entity repair'), '.'];
}

const trimmedUpTo = ({ partition, trimmed }) =>
  `Partition ${partition} is trimmed up to transaction ${trimmed}, so the changes here may not add up to the entity’s state.`;

function jobItem(log, { worker, job, state, event, key, attempts, next, error }) {
  const facts = [`worker ${worker}`, event && !event.startsWith('waltz-') && `event ${event}`, key && `key ${key}`, attempts > 0 && count(attempts, 'attempt')].filter(Boolean);
  return make('li', { parked: 'wrong', retrying: 'late' }[state] ?? '',
    linkTo('workers', { log, worker, job }, `${{ scheduled: 'Timer', undelivered: 'Message' }[state] ?? 'Job'} ${job}`), ' is ', make('strong', '', state),
    next ? make('div', '', `due ${moment(next).slice(0, -4)} UTC`) : undefined,
    make('div', 'quiet', facts.join(' · ')),
    error ? make('code', 'detail', error) : undefined);
}
