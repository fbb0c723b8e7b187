// Asks the node that this page came from, below the path that a proxy may have put before it, and with the cookies
// that the proxy may want. The token is a header of each request, as with any other program:
// no other site's page can send it, and this tab forgets it when it is closed.

const KEPT = 'waltz-token';

/** A request without an answer, or with one that is an error and has a status. */
export class Unanswered extends Error {
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

export const hasToken = () => sessionStorage.getItem(KEPT) !== null;

export function useToken(token) {
  if (token) sessionStorage.setItem(KEPT, token);
  else sessionStorage.removeItem(KEPT);
}

/**
 * Gets the text of an answer, or posts a value first. `signal` drops the request, and `timeout` is in milliseconds.
 * The default is longer than the node's own limits.
 */
async function askText(path, value, { signal, timeout = 60000 } = {}) {
  const headers = { Accept: 'application/json' };
  const token = sessionStorage.getItem(KEPT);
  if (token) headers.Authorization = `Bearer ${token}`;
  if (value) headers['Content-Type'] = 'application/json';
  const request = { method: value ? 'POST' : 'GET', headers, body: value && JSON.stringify(value), cache: 'no-store' };
  let answer, text;
  try {
    const signals = [AbortSignal.timeout(timeout), signal].filter(Boolean);
    answer = await fetch(new URL(`.${path}`, document.baseURI), { ...request, signal: AbortSignal.any(signals) });
    text = await answer.text();
  } catch {
    throw new Unanswered(`this node does not answer${value ? ', and may have received the request' : ''}`);
  }
  if (!answer.ok) throw new Unanswered(parsed(text)?.error ?? `the node answered with the status ${answer.status}`, answer.status);
  return text;
}

/** Like `askText`, for the answer's value. The option `parse` takes the place of `JSON.parse`. */
export async function ask(path, value, options) {
  const told = parsed(await askText(path, value, options), options?.parse);
  if (told === undefined) throw new Unanswered('the answer is not JSON; if a proxy wants you to sign in again, reload the page');
  return told;
}

function parsed(text, parse = JSON.parse) {
  try {
    return parse(text);
  } catch {
    return undefined;
  }
}

/** Where the routes of a log's partition begin. A log's name is one part of the path, whatever is in it. */
export const placeOf = (log, partition) => `/v1/logs/${encodeURIComponent(log)}/partitions/${encodeURIComponent(partition)}`;

export const workersOf = (log) => `/v1/logs/${encodeURIComponent(log)}/workers`;
export const pathOf = (log, worker) => `${workersOf(log)}/${encodeURIComponent(worker)}`;
