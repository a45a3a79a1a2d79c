// Loads what the first screen does not need.

import type { ComponentChildren } from "preact";
import { Failure, type Loadable } from "./api";
import { Cell } from "./cell";
import { openDialog, showToast } from "./parts/dialog";

type Modules = typeof import("./deferred");

export const deferred = new Cell<Loadable<Modules>>({});

export const explainLoadError = () =>
  new Failure("This could not be loaded, perhaps because of an upgrade. Reload the page.");

export async function loadDeferred() {
  try {
    deferred.set({ data: await import("./deferred") });
  } catch {
    deferred.set({ error: explainLoadError() });
  }
}

export async function openDeferred(dialog: (modules: Modules) => ComponentChildren) {
  if (!deferred.value.data) await loadDeferred();

  const { data, error } = deferred.value;
  if (data) openDialog(dialog(data));
  else showToast(error!.message);
}
