// Graphs of measurements. Each has a sentence and a table, for those who cannot use the picture.

import { useState } from "preact/hooks";
import { bytes, clock, cores, dateTime, type Format, type Maybe, rate } from "../format";
import { rfc3339 } from "../time";
import type { UsageResult, UsageSeries } from "../wire";
import { Empty, ErrorNotice, MissingNodes, Outline, Section } from "./basics";
import { Dialog, openDialog } from "./dialog";
import { highest, RangePicker, setRange, tracePaths, useMetrics } from "./range";
import { type Column, Table } from "./table";

export interface Kind {
  title: string;
  format: Format;
  /** The least top of the axis. Doubling it gives round numbers. */
  floor: number;
  /** The most that a value can be. */
  ceiling?: number;
  /** The labels of one or two lines, by measure. */
  lines: Record<string, string>;
}

const kinds: Kind[] = [
  { title: "Cores", format: cores, floor: 0.1, lines: { cpu: "mean", cpu_peak: "peak" } },
  { title: "Memory", format: bytes, floor: 1 << 20, lines: { memory: "mean", memory_peak: "peak" } },
  { title: "Network", format: rate, floor: 2048, lines: { received: "received", sent: "sent" } },
  { title: "Disk", format: rate, floor: 2048, lines: { read: "read", written: "written" } },
];

// A service's limits apply to each task, so they are compared with the task that uses most.
const serviceKinds: Kind[] = [
  { ...kinds[0], lines: { cpu: "all tasks, mean", task_cpu_peak: "one task, peak" } },
  { ...kinds[1], lines: { memory: "all tasks, mean", task_memory_peak: "one task, peak" } },
  ...kinds.slice(2),
];

/** An event to mark on the axis of time. */
interface Mark {
  time: number;
  text: string;
  tone: string;
}

interface GraphProps {
  kind: Kind;
  result: UsageResult;
  series: UsageSeries;
  marks: Mark[];
  limit?: number;
}

const timeOf = (result: UsageResult, point: number) => Date.parse(result.Start) + point * result.Step * 1000;
const valuesOf = ({ kind, series }: GraphProps) => Object.keys(kind.lines).map((name) => series.Values?.[name] ?? []);

function ValuesDialog(props: GraphProps) {
  const { kind, result } = props;
  const values = valuesOf(props);
  const columns = Object.values(kind.lines).map((title, line): Column<number> => ({
    title,
    kind: "number",
    cell: (point) => kind.format(values[line][point]),
  }));
  const points = [...values[0].keys()].filter((point) => values[0][point] != null).reverse();

  return (
    <Dialog title={`${kind.title} of ${props.series.Name}`}>
      <Table
        label={kind.title}
        rows={points}
        columns={[{ title: "Time", cell: (point) => dateTime(timeOf(result, point)) }, ...columns]}
        empty={<p>Nothing was measured in this range.</p>}
      />
    </Dialog>
  );
}

/** Tracks the point under the pointer, and zooms to the points over which it is dragged. */
function usePointer(result: UsageResult, points: number) {
  const [{ point, anchor }, setState] = useState<{ point?: number; anchor?: number }>({});

  function locate(event: PointerEvent) {
    const box = (event.currentTarget as Element).getBoundingClientRect();
    return Math.max(0, Math.min(points - 1, Math.floor(((event.clientX - box.left) / box.width) * points)));
  }

  const first = Math.min(point ?? 0, anchor ?? point ?? 0);
  const end = Math.max(point ?? 0, anchor ?? 0) + 1;
  const handlers = {
    onPointerDown: (event: PointerEvent) => setState({ point: locate(event), anchor: locate(event) }),
    onPointerMove: (event: PointerEvent) => setState({ point: locate(event), anchor }),
    onPointerLeave: () => setState({}),
    onPointerUp() {
      if (end - first > 2) setRange(rfc3339(timeOf(result, first)), rfc3339(timeOf(result, end)));
      setState({ point });
    },
  };

  return { point, first, end, handlers };
}

function TimeAxis({ start, span }: { start: number; span: number }) {
  const label = (time: number) => (span > 86400_000 ? dateTime(time).slice(5, 16) : clock(time));
  return (
    <div class="x-axis" aria-hidden="true">
      {[0, 0.5, 1].map((share) => (
        <span>{label(start + share * span)}</span>
      ))}
    </div>
  );
}

export function Graph(props: GraphProps) {
  const { kind, result, series, marks, limit = 0 } = props;
  const values = valuesOf(props);
  const points = values[0].length || 1;
  const { point, first, end, handlers } = usePointer(result, points);

  // A limit far above the usage is left out, since it would flatten the lines.
  const peak = highest(values.flat());
  let top = kind.floor;
  while (top < Math.max(peak, limit < 4 * peak ? limit : 0)) top *= 2;
  top = Math.min(top, kind.ceiling ?? top);

  const start = timeOf(result, 0);
  const span = timeOf(result, points) - start;
  const paths = values.map((line) => tracePaths(line, top));

  return (
    <div class="card graph">
      <div class="heading">
        <h3>
          {kind.title} {point != null && <small>{dateTime(timeOf(result, point))}</small>}
        </h3>
        <button
          class="quiet"
          aria-label={kind.title + " as table"}
          onClick={() => openDialog(<ValuesDialog {...props} />)}
        >
          As table
        </button>
      </div>
      <p class="legend">
        {Object.entries(kind.lines).map(([name, label], i) => (
          <span class={i ? "second" : ""}>
            {label} <b>{kind.format(point == null ? series.Summary[name] : values[i][point])}</b>
          </span>
        ))}
        {limit > 0 && (
          <span class="limit">
            {serviceKinds.includes(kind) && "task "}limit <b>{kind.format(limit)}</b>
          </span>
        )}
      </p>
      <div class="y-axis" aria-hidden="true">
        {[top, top / 2, 0].map((value) => (
          <span>{kind.format(value)}</span>
        ))}
      </div>
      <svg class="trace" viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true" {...handlers}>
        <path class="grid" d="M0 0h100M0 50h100M0 100h100" />
        <path class="area" d={paths[0].area} />
        <path class="second" d={paths[1]?.line} />
        <path d={paths[0].line} />
        {limit > 0 && limit <= top && <path class="limit" d={`M0 ${100 - (limit / top) * 100}h100`} />}
        {marks.map((mark) => (
          <path class={"mark " + mark.tone} d={`M${((mark.time - start) / span) * 100} 0v100`} />
        ))}
        {point != null && <rect x={(first / points) * 100} width={((end - first) / points) * 100} height={100} />}
      </svg>
      <TimeAxis start={start} span={span} />
    </div>
  );
}

export function findMarks(result: UsageResult, deploys: string[]): Mark[] {
  const kills = (result.Kills ?? []).map((kill) => ({
    time: Date.parse(kill.At),
    text: `${kill.Name} ran out of memory`,
    tone: "critical",
  }));
  return [...kills, ...deploys.map((at) => ({ time: Date.parse(at), text: "deployed", tone: "idle" }))]
    .filter(({ time }) => time >= Date.parse(result.Start) && time <= Date.parse(result.End))
    .sort((a, b) => a.time - b.time);
}

interface UsageProps {
  of: "services" | "tasks" | "nodes";
  id: string;
  /** By the title of the graph. Zero means none. */
  limits: Record<string, number>;
  deploys?: Maybe<string[]>;
}

export function Usage({ of, id, limits, deploys }: UsageProps) {
  const graphs = of === "services" ? serviceKinds : kinds;
  const measure = graphs.flatMap((kind) => Object.keys(kind.lines)).join();
  const { data, error } = useMetrics({ of, name: id, measure, points: "180" });
  const series = data?.Series?.[0];
  const marks = data ? findMarks(data, deploys ?? []) : [];

  return (
    <Section title="Usage" actions={<RangePicker />}>
      <ErrorNotice error={error} />
      <MissingNodes nodes={data?.Missing} />
      {!data && !error && <Outline />}
      {data && !series && (
        <Empty title="Nothing was measured in this range">
          Shoal collects metrics from running tasks every 10 seconds.
        </Empty>
      )}
      {series && (
        <div class="halves">
          {graphs.map((kind) => (
            <Graph kind={kind} result={data} series={series} marks={marks} limit={limits[kind.title]} />
          ))}
        </div>
      )}
      {series && marks.length > 0 && (
        <ul class="marks" aria-label="Latest events in the graphs">
          {marks.slice(-6).map((mark) => (
            <li class={mark.tone}>
              {dateTime(mark.time).slice(5, 16)} {mark.text}
            </li>
          ))}
        </ul>
      )}
    </Section>
  );
}
