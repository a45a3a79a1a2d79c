// The one open dialog, and the message that reports what an action did.

import { Fragment } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { Cell, useCell } from "../cell";
import type { Children } from "./basics";
import { Icon } from "./icon";

const toastDuration = 10_000;

const dialog = new Cell<Children>(null);
const toast = new Cell({ text: "" });
let dialogCount = 0;
let toastTimer: number | undefined;

export function openDialog(content: Children) {
  closeDialog();
  dialog.set(<Fragment key={++dialogCount}>{content}</Fragment>);
}

export function closeDialog() {
  document.querySelector("dialog")?.close(); // returns the focus to where it was
  dialog.set(null);
}

export function showToast(text: string) {
  clearTimeout(toastTimer);
  toast.set({ text });
  toastTimer = setTimeout(() => toast.set({ text: "" }), toastDuration);
}

export function Dialog({ title, wide, children }: { title: string; wide?: boolean; children: Children }) {
  const ref = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    ref.current!.showModal();

    const field = ref.current!.querySelector<HTMLElement>("input, textarea, select");
    field?.focus();
    if (field instanceof HTMLInputElement) field.select();
  }, []);

  return (
    <dialog ref={ref} class={wide ? "wide" : ""} aria-labelledby="dialog-title" onCancel={closeDialog}>
      <div class="heading">
        <h2 id="dialog-title">{title}</h2>
        <button class="quiet" aria-label="Close" onClick={closeDialog}>
          <Icon name="close" />
        </button>
      </div>
      {children}
    </dialog>
  );
}

export function Overlays() {
  const message = useCell(toast);

  return (
    <>
      {useCell(dialog)}
      <div role="status">{message.text && <div class="toast">{message.text}</div>}</div>
    </>
  );
}

/** A button that opens its children, which are a dialog. The label tells it from others with the same text. */
export function DialogButton({ text, label, children }: { text: string; label?: string; children: Children }) {
  return (
    <button type="button" aria-label={label} onClick={() => openDialog(children)}>
      {text}
    </button>
  );
}
