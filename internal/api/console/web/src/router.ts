// Addresses have the form #/PAGE/NAME?PARAMETERS. They hold filters and ranges too, so that any view can be shared.

import { Cell, useCell } from "./cell";

export type Params = Record<string, string | undefined>;

function parse(): { page: string; name: string; params: Params } {
  const [, page = "", name = "", query] = /^#\/([^/?]*)\/?([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  const params = Object.fromEntries(new URLSearchParams(query));
  try {
    return { page, name: decodeURIComponent(name), params };
  } catch {
    return { page, name, params };
  }
}

export const route = new Cell(parse());
addEventListener("popstate", () => route.set(parse())); // also for links, and sooner than hashchange

export const useParams = () => useCell(route).params;

/** Returns a query string with its question mark, without the parameters that are empty. */
export function encodeParams(params: Params): string {
  const query = new URLSearchParams(Object.entries(params).filter(([, value]) => value) as string[][]).toString();
  return query && "?" + query;
}

export function link(page: string, name = "", params: Params = {}): string {
  return `#/${page}${name && "/" + encodeURIComponent(name)}${encodeParams(params)}`;
}

export function navigate(address: string, how: "pushState" | "replaceState" = "pushState") {
  history[how](null, "", address);
  route.set(parse());
}

/** Changes parameters of the current page, by default without a new entry in the history. */
export function setParams(changes: Params, how: "pushState" | "replaceState" = "replaceState") {
  const { page, name, params } = route.value;
  navigate(link(page, name, { ...params, ...changes }), how);
}
