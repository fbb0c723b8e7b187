// The kinds of a log's entities, the keys of one kind, and the entity that is chosen.

import { ask } from './api.js';
import { button, choose, labelled, make, select } from './dom.js';
import { entitiesAddress, entitiesLink, entitiesOf } from './entity-links.js';
import { readPage } from './entity-pages.js';
import { EntityPanel } from './entity-panel.js';
import { count } from './words.js';

const PAGE = 100;

export class EntitiesView {
  name = 'entities';
  title = 'Entities';
  find = Object.assign(make('input', ''), { placeholder: 'key', ariaLabel: 'A key, or the beginning of keys', autocomplete: 'off', spellcheck: false });
  #log = select([['default', 'default']]);
  #kinds = make('ul', 'kinds');
  #keys = make('div', 'keys');
  #ofKind;
  #hint = make('p', 'quiet hint');
  #panel = new EntityPanel();
  /** The parameters of the address. `keys` is the cursor of the keys, and `cursor` that of the changes. */
  #wanted = { log: 'default' };
  /** The parameters that the lists were read for. They stay while one entity after another is opened. */
  #listed;
  #listing;

  constructor() {
    const visit = (values) => {
      location.hash = entitiesAddress({ log: this.#wanted.log, kind: this.#wanted.kind, ...values });
    };
    const filter = button('Filter', () => visit({ prefix: this.find.value || undefined }), 'List the keys that begin with this text');
    const form = make('form', '', this.find, Object.assign(make('button', '', 'Open'), { title: 'Open the entity with exactly this key' }), filter);
    form.addEventListener('submit', (event) => {
      event.preventDefault();
      visit({ prefix: this.#wanted.prefix, keys: this.#wanted.keys, key: this.find.value });
    });
    this.#log.addEventListener('input', () => visit({ log: this.#log.value, kind: undefined }));
    this.#ofKind = make('div', '', make('h3', '', 'Keys'), form, this.#keys);
    const chooser = make('section', 'chooser', labelled('Log', this.#log), make('h3', '', 'Kinds'), this.#kinds, this.#ofKind);
    this.element = make('div', 'entities', chooser, this.#hint, this.#panel.element);
  }

  get #isOpen() {
    return this.#wanted.kind !== undefined && this.#wanted.key !== undefined;
  }

  get polls() {
    return this.#panel.polls;
  }

  update(cluster) {
    if (cluster.logs.length) choose(this.#log, cluster.logs.map(({ log }) => [log, log]), this.#wanted.log);
  }

  show(parameters) {
    this.#wanted = { log: 'default', ...Object.fromEntries(parameters) };
    const { log, kind, prefix, keys } = this.#wanted;
    choose(this.#log, [[log, log]], log);
    this.find.value = prefix ?? '';
    this.#ofKind.hidden = kind === undefined;
    this.#hint.hidden = this.#isOpen;
    this.#hint.textContent = kind === undefined ? 'Choose a kind of entity.' : 'Choose a key to see the changes of its entity.';
    this.#panel.element.hidden = !this.#isOpen;
    this.element.classList.toggle('open', this.#isOpen);
    if (this.#isOpen) this.#panel.show(this.#wanted);
    else this.#panel.hide();
    const listed = JSON.stringify([log, kind, prefix, keys]);
    if (listed !== this.#listed || !this.#isOpen) this.#list();
    this.#listed = listed;
    this.#markKey();
  }

  hide() {
    this.#panel.hide();
    this.#listing?.abort();
    this.#listed = undefined;
  }

  close() {
    const { log, kind, prefix, keys } = this.#wanted;
    if (this.#isOpen) location.hash = entitiesAddress({ log, kind, prefix, keys });
  }

  #list() {
    const wanted = this.#wanted;
    const { log, kind, prefix, keys: cursor } = wanted;
    this.#listing?.abort();
    const { signal } = (this.#listing = new AbortController());
    const fill = async (element, tag, reading, children) => {
      element.replaceChildren(make(tag, 'quiet', 'Reading …'));
      const answer = await reading.catch((error) => error);
      if (signal.aborted) return;
      element.replaceChildren(...(answer instanceof Error ? [make(tag, 'wrong-text', answer.message)] : children(wanted, answer)));
      this.#markKey();
    };
    fill(this.#kinds, 'li', ask(entitiesOf(log), undefined, { signal }), kindItems);
    if (kind !== undefined) fill(this.#keys, 'p', readPage(log, 'keys', 'keys', { kind, prefix, limit: PAGE, cursor }, signal), keyList);
  }

  #markKey() {
    for (const link of this.#keys.querySelectorAll('li a')) link.ariaCurrent = link.dataset.key === this.#wanted.key ? 'page' : null;
  }
}

function kindItems({ log, kind: chosen }, { kinds }) {
  if (!kinds.length) return [make('li', 'quiet', `No kind of entity was found in the log ${log}.`)];
  return kinds.map(({ kind, partitions }) => {
    const link = entitiesLink({ log, kind }, kind);
    link.ariaCurrent = kind === chosen ? 'true' : null;
    link.append(make('span', 'quiet', count(partitions, 'partition')));
    return make('li', '', link);
  });
}

function keyList({ log, kind, prefix, keys: cursor }, { keys, next, incomplete }) {
  const item = (key) => {
    const link = entitiesLink({ log, kind, prefix, keys: cursor, key }, key || make('em', '', 'the empty key'));
    link.dataset.key = key;
    return make('li', '', link);
  };
  const turn = (to, text) => entitiesLink({ log, kind, prefix, keys: to }, text, 'button');
  const none = next ? 'No key was found so far.' : `There are no ${cursor ? 'further ' : ''}keys${prefix ? ` that begin with ${prefix}` : ''}.`;
  return [
    ...(incomplete ? [make('p', 'wrong-text', 'The log is trimmed, so keys may be missing.')] : []),
    keys.length ? make('ul', '', ...keys.map(item)) : make('p', 'quiet', none),
    make('p', 'pager', cursor ? turn(undefined, '← First keys') : undefined, next ? turn(next, 'More keys →') : undefined),
  ];
}
