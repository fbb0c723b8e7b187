// Reads and changes the entities of one type over HTTP.
import { isConflict, type Log } from './log.js';

export interface EntityType<State> {
  kind: string;
  initial: State;
  /** Returns a new state, and throws for a change that it does not understand completely. */
  apply(state: State, change: unknown): State;
}

/** The name of a request, and what it asks for. */
export interface Named {
  request: string;
  fingerprint: string;
}

/** What a decision throws to refuse its request. */
export class Declined extends Error {}

interface Loaded<State> {
  state: State;
  version: string;
  partition: number | null;
}

interface Page {
  partition: number | null;
  version: string;
  entries: { id: number; changes: unknown[]; unreadable?: string }[];
  next: string | null;
  trimmed?: number;
}

export class Entities<State> {
  /** A long-running service would limit the size of this cache. */
  readonly #cache = new Map<string, Loaded<State>>();

  constructor(
    private readonly log: Log,
    private readonly type: EntityType<State>,
  ) {}

  async read(key: string): Promise<State> {
    return (await this.#load(key)).state;
  }

  /** Appends the changes that `decide` returns for each key, atomically and at most once. `decide` may run again. */
  async decide(keys: string[], name: Named, decide: (...states: State[]) => unknown[][]): Promise<void> {
    for (;;) {
      const loaded = await Promise.all(keys.map((key) => this.#load(key)));
      let changes: unknown[][];
      try {
        changes = decide(...loaded.map(({ state }) => state));
      } catch (error) {
        // These states may include an earlier attempt of this request.
        if (error instanceof Declined && (await this.#isCommitted(name, loaded[0]?.partition ?? null))) return;
        throw error;
      }
      const { kind } = this.type;
      const entities = keys.map((key, i) => ({ kind, key, version: loaded[i]?.version, changes: changes[i] }));
      const decision = { entities, ...name };
      try {
        await this.log.post('/entities/decisions', decision);
        return;
      } catch (error) {
        if (!isConflict(error)) throw error;
      }
    }
  }

  async #isCommitted({ request }: Named, partition: number | null): Promise<boolean> {
    if (partition === null) return false;
    const path = `/partitions/${partition}/requests`;
    return (await this.log.get<{ committed: boolean }>(path, { name: request })).committed;
  }

  async #load(key: string): Promise<Loaded<State>> {
    const empty = { state: this.type.initial, version: 'none', partition: null };
    const loaded = await this.#catchUp(key, this.#cache.get(key) ?? empty).catch((error: unknown) => {
      // A repair has replaced a change that the cached state includes.
      if (isConflict(error)) return this.#catchUp(key, empty);
      throw error;
    });
    this.#cache.set(key, loaded);
    return loaded;
  }

  async #catchUp(key: string, { state, version }: Loaded<State>): Promise<Loaded<State>> {
    const query: Record<string, string> = { kind: this.type.kind, key, after: version };
    for (;;) {
      const page = await this.log.get<Page>('/entities/changes', query);
      if (page.trimmed !== undefined) throw new Error(`the history of ${key} was trimmed`);
      for (const { id, changes, unreadable } of page.entries) {
        if (unreadable) throw new Error(`transaction ${id} blocks ${key}: ${unreadable}`);
        for (const change of changes) state = this.type.apply(state, change);
      }
      if (page.next === null) return { state, version: page.version, partition: page.partition };
      query.cursor = page.next;
    }
  }
}
