// The terminal, which is loaded when the first shell opens.

import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import type { ShellMessage } from "../wire";

const maxFrameBytes = 16 << 10;

// xterm.js writes style elements and attributes, which the content policy forbids. The elements get the page's nonce,
// and the attributes go through the CSSOM.
const createElement = document.createElement.bind(document);
document.createElement = (name: string) => {
  const element = createElement(name);
  if (name === "style") element.nonce = document.querySelector<HTMLElement>("link[nonce]")!.nonce;
  return element;
};
HTMLSpanElement.prototype.setAttribute = function (name, value) {
  if (name === "style") this.style.cssText = value;
  else Element.prototype.setAttribute.call(this, name, value);
};

function connect(terminal: Terminal, task: string, token: string, report: (status: string) => void): WebSocket {
  const url = new URL(`api/shell?task=${task}&cols=${terminal.cols}&rows=${terminal.rows}`, location.href);
  const socket = new WebSocket(url.href.replace(/^http/, "ws"), token ? ["shoal", "token." + token] : ["shoal"]);
  socket.binaryType = "arraybuffer";

  const send = (data: string | BufferSource) => socket.readyState === WebSocket.OPEN && socket.send(data);
  terminal.onResize(({ cols, rows }) => send(JSON.stringify({ Cols: cols, Rows: rows } satisfies ShellMessage)));
  terminal.onData((text) => {
    const data = new TextEncoder().encode(text);
    for (let i = 0; i < data.length; i += maxFrameBytes) send(data.slice(i, i + maxFrameBytes));
  });

  let farewell = "The connection was lost.";
  socket.onopen = () => report("Connected.");
  socket.onclose = () => report(farewell);
  socket.onmessage = ({ data }) => {
    if (typeof data !== "string") return terminal.write(new Uint8Array(data));

    const message: ShellMessage = JSON.parse(data);
    farewell = message.Error ?? `The shell exited with code ${message.ExitCode}.`;
  };

  return socket;
}

/** Runs a shell of a task in element, until the returned function is called. */
export function openShell(element: HTMLElement, task: string, token: string, report: (status: string) => void) {
  const terminal = new Terminal({
    fontFamily: getComputedStyle(element).fontFamily,
    fontSize: 13,
    screenReaderMode: true,
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.open(element);
  fit.fit();
  terminal.focus();

  const socket = connect(terminal, task, token, report);
  terminal.attachCustomKeyEventHandler((event) => {
    if (socket.readyState !== WebSocket.OPEN || (event.shiftKey && event.key === "Tab")) return false;
    if (event.key === "Escape" || event.key === "Tab") event.preventDefault(); // they are the shell's, not the dialog's
    return true;
  });

  const observer = new ResizeObserver(() => fit.fit());
  observer.observe(element);

  return () => {
    observer.disconnect();
    socket.close();
    terminal.dispose();
  };
}
