// An editor for YAML: the browser's own text area, laid over a colored copy of its text.

import { useMemo } from "preact/hooks";

// Splits any line into its indentation, key, value and comment.
const linePattern = /^([\s-]*)([\w.-]+:(?=\s|$))?((?:"[^"]*"|'[^']*'|(?<=\S)#|[^#])*)(.*)/s;

function ColoredLine({ text }: { text: string }) {
  return useMemo(() => {
    const [, indent, key, value, comment] = linePattern.exec(text)!;
    return (
      <div>
        {indent}
        <span class="key">{key}</span>
        {value}
        <span class="muted">{comment}</span>
        {"\n"}
      </div>
    );
  }, [text]);
}

/** Indents a new line like the one before, and deeper after a key. */
function indentNewLine(event: InputEvent) {
  if (event.inputType !== "insertLineBreak") return;

  const area = event.currentTarget as HTMLTextAreaElement;
  const line = area.value.slice(0, area.selectionStart).split("\n").at(-1)!;
  const indent = /^ */.exec(line)![0] + (line.endsWith(":") ? "  " : "");
  // Only execCommand keeps the browser's history for undo.
  if (indent && document.execCommand("insertText", false, "\n" + indent)) event.preventDefault();
}

export function Editor({ label, text, onEdit }: { label: string; text: string; onEdit: (text: string) => void }) {
  return (
    <div class="card editor">
      <div aria-hidden="true">
        {text.split("\n").map((line) => (
          <ColoredLine text={line} />
        ))}
      </div>
      <textarea
        aria-label={label}
        value={text}
        spellcheck={false}
        autocapitalize="off"
        autocomplete="off"
        onBeforeInput={indentNewLine}
        onInput={(event) => onEdit(event.currentTarget.value)}
      />
    </div>
  );
}
