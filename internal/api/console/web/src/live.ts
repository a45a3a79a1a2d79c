// The tab's one stream, which carries the views that its components use at the moment.

import { useLayoutEffect } from "preact/hooks";
import { asFailure, context, Failure, type Loadable, readLines, token, usePolled } from "./api";
import { Cell, useCell, visible } from "./cell";
import type { Frame, Status } from "./wire";

const silenceTimeout = 25_000; // the server sends a frame at least every 10 s
const retryInterval = 2000;

interface Live {
  views: Record<string, unknown>;
  errors?: Frame["Errors"];
  /** The time of the last frame, by the manager's clock. */
  heardAt?: number;
  /** Why the stream is interrupted. */
  failure?: Failure;
}

export const live = new Cell<Live>({ views: {} });

const wanted: string[] = []; // with an entry for each component
let current: { query: string; control: AbortController } | undefined;
let clockOffset = 0;

/** Returns the time by the manager's clock, in milliseconds. */
export const now = () => Date.now() + clockOffset;

/** Returns a view, and keeps it up to date. */
export function useView<T>(name: string): Loadable<T> {
  useLayoutEffect(() => {
    wanted.push(name);
    queueMicrotask(followWanted);
    return () => {
      wanted.splice(wanted.indexOf(name), 1);
      queueMicrotask(followWanted);
    };
  }, [name]);

  const { views, errors, failure } = useCell(live);
  const data = views[name] as T | undefined;
  const error = errors?.[name];
  if (!error) return { data, error: data ? undefined : failure };

  // What is removed or forbidden must go. After other errors, old data beats none.
  return { data: error.Status < 500 ? undefined : data, error: new Failure(error.message, error.Status) };
}

/** Returns a view that waits for other nodes, and so would hold up the stream. With false, it asks for nothing. */
export const usePolledView = <T>(name: string | false, interval: number) =>
  usePolled<T>(name || "", () => "views/" + name, interval);

export const useStatus = () => useView<Status>("status").data;

/** Returns the name by which the user knows this swarm. */
export function useSwarmName(): string {
  const name = useCell(context);
  const host = useStatus()?.Host ?? "";
  if (location.protocol === "https:") return location.hostname;
  return name && name !== "default" ? name : host;
}

/** Reports whether a team's console has refused the stream, as it does for a person who has only the role visitor. */
export const isVisitor = (failure?: Failure) => failure?.status === 403 && location.protocol === "https:";

/** Returns why nothing can be changed at present, if so. */
export function useObstacle(): string | undefined {
  const status = useStatus();
  if (live.value.failure) return "You cannot make changes without a connection to the swarm.";
  if (status?.NoLeaderSince) return "You cannot make changes until a majority of the managers is reachable.";
}

function wantedQuery(): string {
  return new URLSearchParams([...new Set(wanted)].sort().map((name) => ["view", name])).toString();
}

function followWanted() {
  if (wantedQuery() !== current?.query) reconnect();
}

export function reconnect() {
  current?.control.abort();
  current = undefined;
  if (!visible.value || wanted.length === 0) return;

  const views = Object.fromEntries(wanted.map((name) => [name, live.value.views[name]]));
  const outdated = now() - (live.value.heardAt ?? now()) > silenceTimeout;
  const failure = live.value.failure ?? (outdated ? new Failure("Reconnecting.") : undefined);
  live.set({ ...live.value, views, failure });

  const stream = { query: wantedQuery(), control: new AbortController() };
  current = stream;
  readFrames(stream.query, stream.control).catch((error) => {
    if (current !== stream) return;

    const failure = asFailure(error);
    if (failure.status === 401 || isVisitor(failure)) return live.set({ views: {}, failure });

    live.set({ ...live.value, failure });
    setTimeout(() => current === stream && reconnect(), retryInterval);
  });
}

async function readFrames(query: string, control: AbortController): Promise<never> {
  const views: Live["views"] = {};
  let watchdog = setTimeout(() => control.abort(), silenceTimeout);

  for await (const frames of readLines<Frame>("stream?" + query, control.signal)) {
    clearTimeout(watchdog);
    watchdog = setTimeout(() => control.abort(), silenceTimeout);

    for (const frame of frames) {
      for (const [name, patch] of Object.entries(frame.Views ?? {})) views[name] = mergePatch(views[name], patch);

      const heardAt = Date.parse(frame.Now);
      clockOffset = heardAt - Date.now();
      live.set({ views: { ...live.value.views, ...views }, errors: frame.Errors, heardAt });
    }
  }

  throw new Failure("The manager closed the connection.");
}

/** Applies a JSON merge patch (RFC 7386) to a copy of target. */
function mergePatch(target: unknown, patch: unknown): unknown {
  if (typeof patch !== "object" || patch === null || Array.isArray(patch)) return patch;

  const result = Object.assign(Object.create(null), target); // a label may be called __proto__
  for (const [key, value] of Object.entries(patch)) {
    if (value === null) delete result[key];
    else result[key] = mergePatch(result[key], value);
  }

  return result;
}

visible.watch(reconnect);
token.watch(reconnect);
