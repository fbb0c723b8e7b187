// Sends requests to one log of a cluster, through any node that answers.
import { setTimeout as sleep } from 'node:timers/promises';

const TIMEOUT_MS = 60_000;

export class Refusal extends Error {
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message);
  }
}

/** Whether a request was refused because an entity has changed since it was read. */
export function isConflict(error: unknown): boolean {
  return error instanceof Refusal && error.status === 409;
}

export class Log {
  #node = 0;

  constructor(
    private readonly nodes: string[],
    private readonly name: string,
    private readonly token?: string,
  ) {}

  get<T>(path: string, query: Record<string, string>): Promise<T> {
    return this.#send(`${path}?${new URLSearchParams(query)}`, { method: 'GET' });
  }

  /** The body needs a request name, because it is sent again until a node knows the outcome. */
  post<T>(path: string, body: { request: string }): Promise<T> {
    return this.#send(path, { method: 'POST', body: JSON.stringify(body) });
  }

  async #send<T>(path: string, request: RequestInit): Promise<T> {
    const headers = { 'Content-Type': 'application/json', ...(this.token && { Authorization: `Bearer ${this.token}` }) };
    const deadline = Date.now() + TIMEOUT_MS;
    for (;;) {
      const url = `${this.nodes[this.#node]}/v1/logs/${this.name}${path}`;
      try {
        const response = await fetch(url, { ...request, headers, signal: AbortSignal.timeout(TIMEOUT_MS) });
        const answer = await response.json();
        if (response.ok) return answer as T;
        throw new Refusal(response.status, (answer as { error: string }).error);
      } catch (error) {
        const isFinal = error instanceof Refusal && error.status < 500 && error.status !== 429;
        if (isFinal || Date.now() > deadline) throw error;
      }
      this.#node = (this.#node + 1) % this.nodes.length;
      await sleep(100);
    }
  }
}
