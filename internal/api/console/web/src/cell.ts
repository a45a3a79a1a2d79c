import { useLayoutEffect, useState } from "preact/hooks";

/** A Cell holds a value that several components share. */
export class Cell<T> {
  private listeners = new Set<() => void>();

  constructor(public value: T) {}

  set(value: T) {
    this.value = value;
    for (const listener of this.listeners) listener();
  }

  /** Calls listener after each change, until the returned function is called. */
  watch(listener: () => void): () => void {
    this.listeners.add(listener);
    return () => this.listeners.delete(listener);
  }
}

/** Returns the cell's value, and redraws the component when it changes. */
export function useCell<T>(cell: Cell<T>): T {
  const [, setSeen] = useState(cell.value);
  useLayoutEffect(() => {
    setSeen(cell.value);
    return cell.watch(() => setSeen(cell.value));
  }, [cell]);

  return cell.value;
}

/** Returns a cell that the browser keeps for all tabs or, if it refuses to store anything, for this one. */
export function storedCell(name: string, fallback: string): Cell<string> {
  const key = "shoal." + name;
  const cell = new Cell(fallback);
  try {
    cell.value = localStorage.getItem(key) ?? fallback;
  } catch {
    return cell;
  }

  cell.watch(() => localStorage.setItem(key, cell.value));
  addEventListener("storage", (event) => event.key === key && cell.set(localStorage.getItem(key) ?? fallback));
  return cell;
}

/** Whether the tab is visible. Hidden tabs end their streams, since browsers allow six connections to an origin. */
export const visible = new Cell(!document.hidden);
document.addEventListener("visibilitychange", () => visible.set(!document.hidden));
