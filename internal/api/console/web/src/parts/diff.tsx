import { useMemo } from "preact/hooks";

const contextLines = 2;
const maxCells = 4_000_000; // above it, the changed part is shown as replaced whole

interface DiffLine {
  sign: " " | "-" | "+";
  text: string;
}

const signed = (sign: DiffLine["sign"], lines: string[]) => lines.map((text) => ({ sign, text }));

/** Aligns two texts along their longest common subsequence of lines. */
function align(a: string[], b: string[]): DiffLine[] {
  if (a.length * b.length > maxCells) return [...signed("-", a), ...signed("+", b)];

  // common[i][j] is the length of that subsequence for a from i on and b from j on.
  const common = Array.from({ length: a.length + 1 }, () => new Uint16Array(b.length + 1));
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      common[i][j] = a[i] === b[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }

  const lines: DiffLine[] = [];
  let i = 0;
  let j = 0;
  while (i < a.length && j < b.length) {
    const sign = a[i] === b[j] ? " " : common[i + 1][j] >= common[i][j + 1] ? "-" : "+";
    lines.push({ sign, text: sign === "+" ? b[j] : a[i] });
    if (sign !== "+") i++;
    if (sign !== "-") j++;
  }

  return [...lines, ...signed("-", a.slice(i)), ...signed("+", b.slice(j))];
}

function diffLines(from: string, to: string): DiffLine[] {
  const a = from.split("\n");
  const b = to.split("\n");
  const shorter = Math.min(a.length, b.length);

  let head = 0;
  while (head < shorter && a[head] === b[head]) head++;
  let tail = 0;
  while (head + tail < shorter && a.at(-1 - tail) === b.at(-1 - tail)) tail++;

  const middle = align(a.slice(head, a.length - tail), b.slice(head, b.length - tail));
  return [...signed(" ", a.slice(0, head)), ...middle, ...signed(" ", a.slice(a.length - tail))];
}

/** Shows the changed lines of a file, with a few lines around them. */
export function Diff({ name, from, to }: { name: string; from: string; to: string }) {
  const lines = useMemo(() => diffLines(from, to), [from, to]);
  if (from === to) return null;

  const shown = lines.map((_, i) =>
    lines.slice(Math.max(0, i - contextLines), i + contextLines + 1).some((line) => line.sign !== " "),
  );
  return (
    <div class="card diff">
      <strong>{name}</strong>
      {lines.map(({ sign, text }, i) => {
        if (!shown[i]) return shown[i - 1] && shown.includes(true, i) && <hr />;

        const Tag = ({ "-": "del", "+": "ins", " ": "div" } as const)[sign];
        return <Tag>{`${sign} ${text}`}</Tag>;
      })}
    </div>
  );
}
