// Requests to the console's server. Package wire describes the routes.

import { useEffect, useState } from "preact/hooks";
import { storedCell, useCell, visible } from "./cell";
import type { PlanFinding, Preview } from "./wire";

const readTimeout = 30_000;
const writeTimeout = 300_000;

/** The token of `shoal console`. A team's console uses a cookie instead. */
export const token = storedCell("token", "");

/** The name of the context over which `shoal console` reaches this swarm. */
export const context = storedCell("context", "");

/** A failed request or view. Status 0 means that there was no response. */
export class Failure extends Error {
  constructor(
    message: string,
    public status = 0,
    public preview?: Preview | null,
    public findings?: PlanFinding[],
  ) {
    super(message);
  }
}

export function asFailure(error: unknown): Failure {
  if (error instanceof Failure) return error;
  return new Failure(
    token.value ? "No response. Check that `shoal console` is still running." : "The manager does not respond.",
  );
}

async function request(path: string, init: RequestInit): Promise<Response> {
  const headers = new Headers();
  if (typeof init.body === "string") headers.set("Content-Type", "application/json");
  if (token.value) headers.set("Authorization", "Bearer " + token.value);

  const response = await fetch("api/" + path, { ...init, headers, cache: "no-store" });
  if (response.ok) return response;

  const body = await response.json().catch(() => ({}));
  throw new Failure(
    body.message ?? `The server responded with status ${response.status}.`,
    response.status,
    body.Preview,
    body.Findings,
  );
}

function withTimeout(ms: number, signal?: AbortSignal): AbortSignal {
  const timeout = AbortSignal.timeout(ms);
  return signal ? AbortSignal.any([signal, timeout]) : timeout;
}

export async function get<T>(path: string, signal?: AbortSignal): Promise<T> {
  const response = await request(path, { signal: withTimeout(readTimeout, signal) });
  return response.json();
}

export async function post<T>(path: string, body: object = {}, cancel?: AbortSignal): Promise<T> {
  const signal = withTimeout(writeTimeout, cancel);
  const response = await request(path, { method: "POST", body: JSON.stringify(body), signal });
  return JSON.parse((await response.text()) || "{}");
}

/** Transfers of files have no timeout. The server ends one that stalls. */
export const getBlob = async (path: string) => (await request(path, {})).blob();
export const putBlob = async <T>(path: string, body: Blob): Promise<T> =>
  (await request(path, { method: "PUT", body })).json();

/** Yields the objects of a response that has one a line, in the batches in which they arrive. */
export async function* readLines<T>(path: string, signal: AbortSignal): AsyncGenerator<T[]> {
  const response = await request(path, { signal });
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();

  for (let rest = ""; ;) {
    const { value, done } = await reader.read();
    signal.throwIfAborted();
    if (done) return;

    const lines = (rest + value).split("\n");
    rest = lines.pop()!;
    yield lines.filter(Boolean).map((line) => JSON.parse(line));
  }
}

export const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

/** Something that is loading if it has neither field, and out of date if it has both. */
export interface Loadable<T> {
  data?: T;
  error?: Failure;
}

/** Runs work until the component goes, the tab is hidden or a dependency changes. */
export function useWhileVisible(work: (signal: AbortSignal) => unknown, dependencies: unknown[]) {
  const shown = useCell(visible);
  useEffect(() => {
    const control = new AbortController();
    if (shown) work(control.signal);
    return () => control.abort();
  }, [shown, ...dependencies]);
}

/**
 * Gets a path at an interval. The key identifies what is asked for, since the path may hold the current time. With an
 * empty key, nothing is.
 */
export function usePolled<T>(key: string, path: () => string, interval: number): Loadable<T> {
  const [state, setState] = useState<Loadable<T> & { key?: string }>({});
  useWhileVisible(
    async (signal) => {
      while (key && !signal.aborted) {
        try {
          setState({ key, data: await get<T>(path(), signal) });
        } catch (error) {
          if (!signal.aborted) setState({ key, error: asFailure(error) });
        }

        await sleep(interval);
      }
    },
    [key],
  );

  return state.key === key ? state : {};
}

/** Loads something once, when the component appears. */
export function useLoaded<T>(load: () => Promise<T>): Loadable<T> {
  const [state, setState] = useState<Loadable<T>>({});
  useEffect(() => {
    load().then(
      (data) => setState({ data }),
      (error) => setState({ error: asFailure(error) }),
    );
  }, []);

  return state;
}
