import { bytes, cores, count, type Maybe, sortedByName } from "../format";
import { link } from "../router";
import type { TaskRow, UsageResult } from "../wire";
import { Ago, Badge, Empty, Section } from "./basics";
import { ImageName } from "./services";
import { ShellButton } from "./shell";
import { type Column, Table } from "./table";

export const taskQuery = (id: string) => "task:" + id.slice(0, 12);

/** Unlike a node, a task that is ready does no work yet. A crash loop spends most of its time there. */
export function TaskState({ task }: { task: TaskRow }) {
  return <Badge state={task.State === "ready" ? "ready to start" : task.State} />;
}

const nameColumn: Column<TaskRow> = {
  title: "Task",
  cell: (t) => (
    <>
      <a href={link("task", t.ID)}>{t.Name}</a> {t.Canary && <Badge state="canary" />}
      {t.Error && <p class="muted">{t.Error}</p>}
    </>
  ),
};
const nodeColumn: Column<TaskRow> = {
  title: "Node",
  kind: "text",
  cell: (t) => t.NodeID && <a href={link("node", t.NodeID)}>{t.Node}</a>,
};
const exitColumn: Column<TaskRow> = { title: "Exit code", kind: "number", cell: (t) => t.ExitCode?.toString() };
const stateColumns: Column<TaskRow>[] = [
  { title: "State", cell: (t) => <TaskState task={t} /> },
  { title: "Changed", cell: (t) => <Ago time={t.Since} /> },
  { title: "Image", kind: "text", cell: (t) => <ImageName image={t.Image} /> },
];

function usageColumns(usage?: UsageResult): Column<TaskRow>[] {
  const rows = new Map(usage?.Series?.map((series) => [series.ID, series.Summary]));
  const of = (t: TaskRow) => (t.State === "running" ? rows.get(t.ID) : undefined);
  return [
    { title: "Cores", kind: "number", cell: (t) => cores(of(t)?.cpu) },
    { title: "Memory", kind: "number", cell: (t) => bytes(of(t)?.memory) },
  ];
}

interface TasksProps {
  of: { Tasks?: Maybe<Record<string, TaskRow>>; MoreTasks: number; Can?: Maybe<string[]> };
  onOneNode?: boolean;
  usage?: UsageResult;
}

/** Lists current tasks, those that do not run first, and then the earlier ones. */
export function Tasks({ of, onOneNode, usage }: TasksProps) {
  const tasks = sortedByName(of.Tasks);
  const current = tasks.filter((t) => t.Current).sort((a, b) => +(a.State === "running") - +(b.State === "running"));
  const earlier = tasks.filter((t) => !t.Current).sort((a, b) => Date.parse(b.Since) - Date.parse(a.Since));

  const columns = [nameColumn, ...stateColumns, ...(onOneNode ? [] : [nodeColumn])];
  const actions: Column<TaskRow> = {
    title: "Actions",
    kind: "actions",
    cell: (t) => (
      <>
        <ShellButton task={t} can={of.Can} />
        <a class="button" aria-label={"Logs of " + t.Name} href={link("logs", "", { q: taskQuery(t.ID) })}>
          Logs
        </a>
      </>
    ),
  };

  return (
    <Section title="Tasks">
      <Table
        label="Tasks"
        pageSize={20}
        rows={current}
        rowKey={(t) => t.ID}
        columns={[...columns, ...(onOneNode ? [] : usageColumns(usage)), actions]}
        empty={<Empty title="No task is running" />}
      />
      {earlier.length > 0 && (
        <details>
          <summary>
            {count(earlier.length, "earlier task")}, {earlier.filter((t) => t.Error).length} with an error
          </summary>
          <Table
            label="Earlier tasks"
            rows={earlier}
            rowKey={(t) => t.ID}
            columns={[...columns, exitColumn, actions]}
          />
        </details>
      )}
      {of.MoreTasks > 0 && (
        <p class="muted">
          Not listed: {count(of.MoreTasks, "task")}. <code>shoal {onOneNode ? "node" : "service"} ps</code> lists all
          tasks.
        </p>
      )}
    </Section>
  );
}
