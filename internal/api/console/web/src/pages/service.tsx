import { count, integer } from "../format";
import { useView } from "../live";
import { type Action, ActionButtons } from "../parts/action";
import { Ago, Badge, Facts, Loaded, Page, Section } from "../parts/basics";
import { CanarySection } from "../parts/canary";
import { Field } from "../parts/form";
import { Usage } from "../parts/graph";
import { LatestLogs } from "../parts/loglines";
import { Findings, Problems } from "../parts/problems";
import { useMetrics } from "../parts/range";
import { RequestsSection } from "../parts/requests";
import { countRestarts, PortAddress, SiteLink } from "../parts/services";
import { Tasks } from "../parts/tasks";
import { link, navigate } from "../router";
import type { Service, ServiceRow } from "../wire";

/** Returns the actions that suit a service's mode and state. */
export function serviceActions({ Name, Stack, Mode, Desired, Image, IsStopped }: ServiceRow): Action[] {
  const action = (name: string, verb: string): Action => ({
    name,
    verb,
    title: `${verb} ${Name}`,
    target: Name,
    stack: Stack,
  });
  const scale: Action = {
    ...action("scale", "Scale"),
    fields: <Field label="Replicas" name="replicas" type="number" min={0} required defaultValue={String(Desired)} />,
    read: (values) => ({ Replicas: Number(values.replicas) }),
  };
  const image: Action = {
    ...action("image", "Change image"),
    title: "Change image of " + Name,
    fields: <Field label="Image" name="image" required defaultValue={Image} />,
    read: (values) => ({ Image: values.image.trim() }),
  };

  const remove: Action = { ...action("remove", "Remove"), danger: true, onDone: () => navigate(link("stack", Stack)) };

  const isJob = Mode.endsWith("-job");
  const isReplicated = Mode === "replicated";
  return [
    isReplicated && scale,
    isJob && action("run", "Run"),
    Stack && IsStopped && action("start", "Start"),
    !isJob && !IsStopped && action("restart", "Restart"),
    Stack && isReplicated && !IsStopped && { ...action("stop", "Stop"), danger: true },
    image,
    action("rollback", "Roll back"),
    Stack && remove,
  ].filter((action) => typeof action === "object");
}

export function stackCrumbs(stack: string): string[][] {
  return stack
    ? [
        ["Stacks", link("stacks")],
        [stack, link("stack", stack)],
      ]
    : [["Overview", link("")]];
}

function Content({ service: s }: { service: Service }) {
  const usage = useMetrics({ of: "tasks", name: s.ID, measure: "cpu,memory", since: "30s", points: "1" });
  const summary = (
    <>
      <Badge state={s.State} />
      <span>
        {integer(s.Running)} of {count(s.Desired, "task")} running
      </span>
      {s.Restarts && <span>a task {countRestarts(s.Restarts)}</span>}
      <code>{s.Image}</code>
      <span>
        changed <Ago time={s.UpdatedAt} />
      </span>
      {s.URLs?.map((url) => (
        <SiteLink url={url} />
      ))}
      {s.Addresses?.slice(0, 3).map((address) => (
        <PortAddress address={address} />
      ))}
      {s.Update && <span>{s.Update}</span>}
    </>
  );

  // During a trial, the rollback stands beside the promotion.
  const actions = serviceActions(s);
  const rollback = actions.find((action) => action.name === "rollback")!;

  return (
    <Page
      title={s.Name}
      crumbs={stackCrumbs(s.Stack)}
      summary={summary}
      actions={<ActionButtons actions={actions.filter((action) => !s.Trial || action !== rollback)} can={s.Can} />}
    >
      <Problems list={s.Problems} />
      <Findings list={s.Findings} beside={s.Problems} />
      {s.Trial && <CanarySection service={s} rollback={rollback} />}
      {s.Routed && <RequestsSection service={s} />}
      <Usage of="services" id={s.ID} deploys={s.Deploys} limits={{ Cores: s.CPULimit, Memory: s.MemoryLimit }} />
      <Tasks of={s} usage={usage.data} />
      <LatestLogs query={"service:" + s.Name} />
      <Section title="Settings">
        <Facts of={(s.Settings ?? []).map(({ Path, Value }) => [Path, <code>{Value}</code>])} />
      </Section>
    </Page>
  );
}

export function ServicePage({ name }: { name: string }) {
  return <Loaded from={useView<Service>("service/" + name)}>{(service) => <Content service={service} />}</Loaded>;
}
