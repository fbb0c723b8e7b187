// Makes elements. Whatever users wrote comes in as text, and never as markup.

import { addressOf } from './address.js';

/** Characters that could hide or reorder text; the same as `is_control` in core/protocol/src/text/escape.rs. */
const CONTROL = /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu;
const SHORT_ESCAPES = { '\n': '\\n', '\r': '\\r', '\t': '\\t' };

/** A text with its control characters written as commands write them, except for those in `kept`. */
export function escaped(text, kept = '') {
  const escape = (control) => SHORT_ESCAPES[control] ?? `\\u{${control.codePointAt(0).toString(16)}}`;
  return text.replaceAll(CONTROL, (control) => (kept.includes(control) ? control : escape(control)));
}

/** An element with a class and these children: elements, or texts. Only a `pre` keeps line feeds and tabs. */
export function make(tag, className, ...children) {
  const element = document.createElement(tag);
  if (className) element.className = className;
  const shown = (child) => (typeof child === 'string' ? escaped(child, tag === 'pre' ? '\n\t' : '') : child);
  element.append(...children.filter((child) => child !== undefined).map(shown));
  return element;
}

/** A button that does something. */
export function button(text, act, title = '') {
  const element = make('button', '', text);
  element.type = 'button';
  element.title = escaped(title);
  element.addEventListener('click', act);
  return element;
}

/** A link to a view of this page. */
export function linkTo(view, parameters, text) {
  return Object.assign(make('a', '', text), { href: addressOf(view, parameters) });
}

/** A field with its name before it. */
export function labelled(text, field) {
  return make('label', '', `${text} `, field);
}

/** A choice; `choices` are pairs of a value and its text. */
export function select(choices, chosen) {
  const element = document.createElement('select');
  choose(element, choices, chosen);
  return element;
}

/** Gives a choice other options, and leaves it alone where they are the same. */
export function choose(element, choices, chosen = element.value) {
  const same = choices.length === element.options.length && choices.every(([value], at) => element.options[at].value === String(value));
  if (!same) element.replaceChildren(...choices.map(([value, text]) => new Option(escaped(String(text)), value)));
  if (choices.some(([value]) => String(value) === String(chosen))) element.value = chosen;
}

/** The timer of each element whose renewal is postponed. */
const postponed = new WeakMap();
const RENEW_RETRY_MS = 100;

/**
 * Gives an element other children. A button or link that has the focus hands it to the new one of its title. While one
 * is pressed, the renewal waits, because the browser would drop the click.
 */
export function renew(element, ...children) {
  clearTimeout(postponed.get(element));
  if (element.querySelector(':is(button, a):active')) {
    postponed.set(element, setTimeout(renew, RENEW_RETRY_MS, element, ...children));
    return;
  }
  const focused = element.contains(document.activeElement) && document.activeElement.title;
  element.replaceChildren(...children);
  if (focused) [...element.querySelectorAll('button, a')].find((one) => one.title === focused)?.focus();
}

export const at = (id) => document.getElementById(id);
