// Shows JSON without turning it into values, because `JSON.parse` rounds large and decimal numbers.

import { make } from './dom.js';

/** A string, an empty array or object, a punctuation mark, or another value. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[[{]\s*[\]}]|[[\]{},:]|[^\s[\]{},:"]+/g;
/** Characters that could hide or reorder text, and that `JSON.stringify` does not escape. */
const HIDDEN = /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu;

/** JSON of at most this length is shown as running text. */
const SHORT = 240;
/** Longer JSON gets no colours, which take an element for each token. */
const COLOURED = 20000;
/** Deeper values are not indented further. */
const DEEPEST = 16;

const opens = (token) => token === '{' || token === '[';
const closes = (token) => token === '}' || token === ']';

function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** A JSON string with its letters in place of escapes such as `\u00fc`. */
function withLetters(token) {
  return JSON.stringify(JSON.parse(token)).replaceAll(HIDDEN, (one) => `\\u${one.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

/** The tokens of valid JSON, each with the white space that follows it. */
function spaced(json, hasLines) {
  const tokens = json.match(TOKEN);
  let depth = 0;
  return tokens.map((token, at) => {
    const isLast = closes(tokens[at + 1]);
    depth += Number(opens(token)) - Number(isLast);
    const breaks = hasLines && (opens(token) || token === ',' || isLast);
    const space = breaks ? `\n${'  '.repeat(Math.min(depth, DEEPEST))}` : token === ',' || token === ':' ? ' ' : '';
    return [token.startsWith('"') ? withLetters(token) : token.replaceAll(/\s/g, ''), space];
  });
}

/** JSON with a line for each value. Other text stays as it is. */
export const laidOut = (text) => (isJson(text) ? spaced(text, true).flat().join('') : text);

/** JSON in one line. Other text stays as it is. */
export const inOneLine = (text) => (isJson(text) ? spaced(text, false).flat().join('') : text);

/** An element with the whole of a text. The names and values of JSON stand out from its punctuation. */
export function jsonElement(text) {
  if (text.length > COLOURED || !isJson(text)) return make('pre', 'json', laidOut(text));
  const tokens = spaced(text, text.length > SHORT);
  // Entities write a change as an object whose only name is the change's type.
  const hasType = tokens[0][0] === '{' && Object.keys(JSON.parse(text)).length === 1;
  const roleOf = (token, at) => {
    if (/^[[\]{},:]/.test(token)) return 'mark';
    if (tokens[at + 1]?.[0] !== ':') return 'value';
    return hasType && at === 1 ? 'type' : 'name';
  };
  return make('pre', 'json', ...tokens.flatMap(([token, space], at) => [make('span', roleOf(token, at), token), space || undefined]));
}

/** Parses JSON, but gives the items of each array called `name` as their JSON texts. It does not look into those items. */
export function parseKeeping(name, json) {
  const parts = [];
  let [copied, depth, before] = [0, 0, []];
  for (const { 0: token, index } of json.matchAll(TOKEN)) {
    if (depth === 0) {
      if (token === '[' && before[0] === `"${name}"` && before[1] === ':') {
        parts.push(json.slice(copied, index + 1));
        [copied, depth] = [index + 1, 1];
      }
      before = [before[1], token];
      continue;
    }
    if (depth === 1 && (token === ',' || token === ']')) {
      parts.push(JSON.stringify(json.slice(copied, index).trim()), token);
      copied = index + 1;
    }
    depth += Number(opens(token)) - Number(closes(token));
  }
  return JSON.parse(parts.join('') + json.slice(copied));
}
