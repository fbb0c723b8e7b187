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

/** Gets a value, or posts one and gets the answer. */
export async function ask(path, value) {
  const headers = { Accept: 'application/json' };
  const token = sessionStorage.getItem(KEPT);
  if (token) headers.Authorization = `Bearer ${token}`;
  if (value) headers['Content-Type'] = 'application/json';
  const request = { method: value ? 'POST' : 'GET', headers, body: value && JSON.stringify(value) };
  let answer;
  try {
    answer = await fetch(new URL(`.${path}`, document.baseURI), { ...request, cache: 'no-store' });
  } catch {
    throw new Unanswered('this node does not answer; the console of any other one shows the same');
  }
  const told = await answer.json().catch(() => ({}));
  if (!answer.ok) throw new Unanswered(told.error ?? `the node answered with the status ${answer.status}`, answer.status);
  return told;
}

/** Where the routes of a log's partition begin. A log's name is one part of the path, whatever is in it. */
export const placeOf = (log, partition) => `/v1/logs/${encodeURIComponent(log)}/partitions/${partition}`;

const workersOf = (log) => `/v1/logs/${encodeURIComponent(log)}/workers`;
export const pathOf = (log, worker) => `${workersOf(log)}/${encodeURIComponent(worker)}`;

/** Lists the workers of a log, each with the log's name. */
export const readWorkers = async (log) => (await ask(workersOf(log))).workers.map((worker) => ({ ...worker, log }));
