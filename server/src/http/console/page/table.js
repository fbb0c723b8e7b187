// A table of any length: only the rows in sight are elements. It is sorted by its columns, filtered by words,
// and used by keyboard or mouse.

import { escaped, make } from './dom.js';
import { plainId } from './ids.js';

const ROW = 26;
/** Rows beyond the ones in sight, so that scrolling shows no gap. */
const SPARE = 8;

/**
 * Columns are objects: `name`; `width` as in a grid; `value`, by which rows are sorted; `show`, what a cell
 * has, if that is not the value; `isNumber`; `isExtra`, if a narrow screen leaves it out; `first`, the direction in which it sorts first: 1 or -1.
 */
export class Table {
  #columns;
  #open;
  #rows = [];
  #shown = [];
  #filter = '';
  #sorted;
  #direction;
  #onSort;
  #chosen;
  #elements = new Map();

  constructor(label, columns, open) {
    this.#columns = columns;
    this.#open = open;
    this.#sort(0, false);
    const widths = columns.map((column) => column.width).join(' ');
    const narrow = columns.filter((column) => !column.isExtra).map((column) => (column.isNumber ? 'minmax(0, 1fr)' : 'minmax(0, 2fr)'));
    this.head = make('div', 'table-head');
    this.head.setAttribute('role', 'row');
    this.body = make('div', 'table-body');
    this.sheet = make('div', 'sheet');
    this.body.append(this.sheet);
    this.body.tabIndex = 0;
    this.body.setAttribute('role', 'rowgroup');
    this.element = make('div', 'table', this.head, this.body);
    this.element.setAttribute('role', 'grid');
    this.element.setAttribute('aria-label', label);
    this.element.style.setProperty('--columns', widths);
    this.element.style.setProperty('--narrow-columns', narrow.join(' '));
    columns.forEach((column, index) => this.head.append(this.#heading(column, index)));
    this.body.addEventListener('scroll', () => this.#draw());
    this.body.addEventListener('keydown', (event) => this.#onKey(event));
    new ResizeObserver(() => this.#draw()).observe(this.body);
  }

  /** Shows other rows; each has a `key` that names it for good. */
  set(rows) {
    this.#rows = rows;
    this.#arrange();
  }

  /** Shows only rows that have all of these words. */
  filter(text) {
    this.#filter = text;
    this.#arrange();
  }

  get shown() {
    return this.#shown.length;
  }

  get all() {
    return this.#rows.length;
  }

  /** Sorts by the next column, or the other way round. */
  sortNext(isReverse) {
    if (isReverse) this.#direction = -this.#direction;
    else this.#sort((this.#sorted + 1) % this.#columns.length, false);
    this.#resort();
  }

  /** Sorts by a column's name, descending if `-` precedes it. `changed` gets each order that the user chooses. */
  sortBy(order, changed) {
    const index = this.#columns.findIndex(({ name }) => order === name || order === `-${name}`);
    this.#sort(Math.max(0, index), false);
    if (index >= 0) this.#direction = order.startsWith('-') ? -1 : 1;
    this.#onSort = changed;
    this.#arrange();
  }

  #resort() {
    this.#onSort?.(`${this.#direction < 0 ? '-' : ''}${this.#columns[this.#sorted].name}`);
    this.#arrange();
  }

  focus() {
    this.body.focus();
  }

  #heading(column, index) {
    const heading = make('button', classOf(column), column.name);
    heading.type = 'button';
    heading.tabIndex = -1;
    heading.setAttribute('role', 'columnheader');
    heading.title = column.title ?? `Sort by ${column.name}`;
    heading.addEventListener('click', () => {
      this.#sort(index, index === this.#sorted);
      this.#resort();
    });
    return heading;
  }

  #sort(index, isAgain) {
    this.#direction = isAgain ? -this.#direction : this.#columns[index].first ?? 1;
    this.#sorted = index;
  }

  #arrange() {
    const words = this.#filter.toLowerCase().split(/\s+/).filter(Boolean).map((word) => [word, plainId(word)]);
    const has = (row) => {
      const text = this.#columns.map((column) => column.text?.(row) ?? column.value(row)).join(' ').toLowerCase();
      return words.every((forms) => forms.some((form) => text.includes(form)));
    };
    const value = this.#columns[this.#sorted].value;
    // Rows come in their natural order, which decides where a column does not.
    this.#shown = (words.length ? this.#rows.filter(has) : [...this.#rows])
      .sort((one, other) => this.#direction * compare(value(one), value(other)));
    [...this.head.children].forEach((heading, index) => {
      const order = this.#direction > 0 ? 'ascending' : 'descending';
      heading.setAttribute('aria-sort', index === this.#sorted ? order : 'none');
    });
    this.element.setAttribute('aria-rowcount', this.#shown.length + 1);
    this.sheet.style.height = `${this.#shown.length * ROW}px`;
    this.#draw();
  }

  #draw() {
    const first = Math.max(0, Math.floor(this.body.scrollTop / ROW) - SPARE);
    const last = Math.min(this.#shown.length, Math.ceil((this.body.scrollTop + this.body.clientHeight) / ROW) + SPARE);
    const elements = new Map();
    for (let at = first; at < last; at += 1) {
      const row = this.#shown[at];
      const element = this.#elements.get(row.key) ?? this.#newRow(row.key);
      this.#fill(element, row, at);
      elements.set(row.key, element);
    }
    for (const [key, element] of this.#elements) if (!elements.has(key)) element.remove();
    this.#elements = elements;
    const chosen = elements.get(this.#chosen);
    if (chosen) this.body.setAttribute('aria-activedescendant', chosen.id);
    else this.body.removeAttribute('aria-activedescendant');
  }

  #newRow(key) {
    const element = make('div', 'row', ...this.#columns.map((column) => make('span', classOf(column))));
    element.setAttribute('role', 'row');
    element.id = `row-${(Table.#ids += 1)}`;
    for (const cell of element.children) cell.setAttribute('role', 'gridcell');
    element.addEventListener('click', () => {
      this.#choose(key);
      this.#openChosen();
    });
    this.sheet.append(element);
    return element;
  }

  static #ids = 0;

  #fill(element, row, at) {
    element.style.top = `${at * ROW}px`;
    element.setAttribute('aria-rowindex', at + 2);
    element.setAttribute('aria-selected', row.key === this.#chosen);
    this.#columns.forEach((column, index) => {
      const cell = element.children[index];
      const content = column.show ? column.show(row) : String(column.value(row));
      if (typeof content !== 'string') cell.replaceChildren(...[content].flat());
      else if (cell.textContent !== escaped(content)) cell.textContent = cell.title = escaped(content);
    });
  }

  #choose(key) {
    this.#chosen = key;
    this.#draw();
  }

  #openChosen() {
    const row = this.#shown.find((other) => other.key === this.#chosen);
    if (row) this.#open?.(row);
  }

  #onKey(event) {
    if (event.ctrlKey || event.altKey || event.metaKey) return;
    const page = Math.max(1, Math.floor(this.body.clientHeight / ROW) - 1);
    const now = this.#shown.findIndex((row) => row.key === this.#chosen);
    const target = {
      ArrowDown: now + 1, ArrowUp: Math.max(0, now - 1), PageDown: now + page, PageUp: now - page,
      Home: 0, End: this.#shown.length - 1,
    }[event.key];
    if (event.key === 'Enter') this.#openChosen();
    else if (target === undefined) return;
    event.preventDefault();
    if (target === undefined || !this.#shown.length) return;
    const at = Math.max(0, Math.min(this.#shown.length - 1, target));
    const [top, bottom] = [at * ROW, (at + 1) * ROW];
    if (top < this.body.scrollTop) this.body.scrollTop = top;
    if (bottom > this.body.scrollTop + this.body.clientHeight) this.body.scrollTop = bottom - this.body.clientHeight;
    this.#choose(this.#shown[at].key);
  }
}

const classOf = (column) => [column.isNumber && 'number', column.isExtra && 'extra'].filter(Boolean).join(' ');

/** Numbers by size, texts as people sort them; what is not there comes last. */
function compare(one, other) {
  if (one === other) return 0;
  if (one === null || one === undefined) return 1;
  if (other === null || other === undefined) return -1;
  if (typeof one === 'number') return one - other;
  return ORDER.compare(one, other);
}

const ORDER = new Intl.Collator('en', { numeric: true });
