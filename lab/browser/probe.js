// The part of package browser that runs in the page. A function throws while its condition does not hold.

const controls = {
  button: "a[href], button, summary, [type=checkbox]",
  field: "input, textarea",
};

const squeeze = (text) => text.replace(/\s+/g, " ").trim();

// A control's name is its label, or its text without a counter that follows it.
const namesOf = (e) => [e.ariaLabel ?? (e.labels?.[0] ?? e).textContent, e.ariaLabel ?? e.innerText.split("\n")[0]];

const find = (kind, name) => {
  const scope = document.querySelector("dialog[open]") ?? document;
  const usable = (e) => e.checkVisibility() && !e.disabled && e.ariaDisabled !== "true";
  const found = [...scope.querySelectorAll(controls[kind])].find(
    (e) => namesOf(e).map(squeeze).includes(name) && usable(e),
  );
  if (!found) throw new Error("there is none that is visible and enabled");
  return found;
};

// Messages fade by the clock, and a busy machine may not look in time. So they are noted as they appear.
if (!window.messagesShown) {
  window.messagesShown = [];
  let last;
  new MutationObserver(() => {
    const toast = document.querySelector(".toast");
    const text = toast?.checkVisibility() && squeeze(toast.innerText);
    if (text && text !== last) messagesShown.push(text);
    last = text;
  }).observe(document, { subtree: true, childList: true, characterData: true });
}

const probe = {
  text: (selector) => squeeze(document.querySelector(selector).innerText),
  box: (selector) => document.querySelector(selector).getBoundingClientRect().toJSON(),
  activationKey: () => (document.activeElement.type === "checkbox" ? " " : "\r"),
  selectAll: () => document.activeElement.select(),
  painted: () => new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve))),

  chooseFile(name, content) {
    const chosen = new DataTransfer();
    chosen.items.add(new File([content], name));
    document.querySelector("input[type=file]").files = chosen.files;
  },

  async visit(fragment) {
    const before = location.href;
    location.hash = fragment;
    if (location.href !== before)
      await new Promise((resolve) => addEventListener("hashchange", resolve, { once: true }));
  },

  see(selector, ...texts) {
    const missing = texts.find((text) => !probe.text(selector).includes(text));
    if (missing) throw new Error(`"${missing}" is not shown`);
  },

  seeMessage(text) {
    const at = messagesShown.findIndex((message) => message.includes(text));
    if (at < 0) throw new Error(`the messages were ${JSON.stringify(messagesShown)}`);
    messagesShown.splice(0, at + 1);
  },

  seeNo(text) {
    if (probe.text("body").includes(text)) throw new Error("it is shown");
  },

  // Returns where to click. A live page may move before the click lands, so one that misses is swallowed.
  aim(kind, name) {
    const target = find(kind, name);
    target.scrollIntoView({ block: "center" });

    window.pendingClick?.abort();
    window.pendingClick = new AbortController();
    const guard = (event) => {
      if (target.contains(event.target)) return pendingClick.abort();
      event.preventDefault();
      event.stopPropagation();
    };
    addEventListener("click", guard, { capture: true, signal: pendingClick.signal });

    const box = target.getClientRects()[0];
    return [box.x + box.width / 2, box.y + box.height / 2];
  },

  missed: () => window.pendingClick?.signal.aborted === false,

  // Returns 1 if the control comes after the focus, -1 if before, and 0 if it has the focus.
  direction(kind, name) {
    const position = document.activeElement.compareDocumentPosition(find(kind, name));
    return position && (position & Node.DOCUMENT_POSITION_FOLLOWING ? 1 : -1);
  },

  overflows: () =>
    [...document.querySelectorAll("html, dialog, .card")]
      .filter((e) => e.checkVisibility() && e.scrollWidth > e.clientWidth + 1)
      .map((e) => `${e.scrollWidth} px of content in ${e.clientWidth} px: ${e.outerHTML.slice(0, 120)}`),

  async violations() {
    const runOnly = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"];
    const scope = document.querySelector("dialog[open]") ?? document;
    const { violations } = await axe.run(scope, { runOnly, resultTypes: ["violations"], preload: false });
    return violations.map(
      ({ id, nodes }) => `${id}, ${nodes.length} times: ${nodes[0].html} ${nodes[0].failureSummary}`,
    );
  },
};
