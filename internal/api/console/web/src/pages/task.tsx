import { dateTime } from "../format";
import { useView } from "../live";
import { Ago, Facts, Loaded, Notice, Page } from "../parts/basics";
import { Usage } from "../parts/graph";
import { LatestLogs } from "../parts/loglines";
import { ShellButton } from "../parts/shell";
import { taskQuery, TaskState } from "../parts/tasks";
import { link } from "../router";
import type { Task } from "../wire";
import { stackCrumbs } from "./service";

function Content({ task: t }: { task: Task }) {
  return (
    <Page
      title={t.Name}
      crumbs={[...stackCrumbs(t.Stack), [t.Service, link("service", t.Service)]]}
      summary={
        <>
          <TaskState task={t} />
          <span>
            changed <Ago time={t.Since} />
          </span>
        </>
      }
      actions={<ShellButton task={t} can={t.Can} />}
    >
      {t.Error && <Notice tone="critical">{t.Error}</Notice>}
      <Facts
        of={[
          ["Node", t.NodeID && <a href={link("node", t.NodeID)}>{t.Node}</a>],
          ["Image", t.Image],
          ["Exit code", t.ExitCode?.toString()],
          ["Created", dateTime(t.CreatedAt)],
          ["Addresses", t.Addresses?.join(", ")],
          ["ID", t.ID],
          ["Container", t.ContainerID.slice(0, 12)],
        ]}
      />
      <LatestLogs query={taskQuery(t.ID)} />
      <Usage of="tasks" id={t.ID} limits={{ Cores: t.CPULimit, Memory: t.MemoryLimit }} />
    </Page>
  );
}

export function TaskPage({ name }: { name: string }) {
  const view = useView<Task>("task/" + name);
  if (view.error?.status === 404) {
    return (
      <Page
        title="Task not found"
        summary="Shoal keeps only a service's most recent tasks. The logs of older tasks may still be available."
      >
        <LatestLogs query={taskQuery(name)} />
      </Page>
    );
  }

  return <Loaded from={view}>{(task) => <Content task={task} />}</Loaded>;
}
