import { useState } from "preact/hooks";
import { bytes, compareText, cores, integer, matches, sum } from "../format";
import { useView } from "../live";
import { type Action, ActionButtons } from "../parts/action";
import { Badge, Empty, ErrorNotice, Filter, Loaded, Page, Section, toneOf } from "../parts/basics";
import { DeploysSection } from "../parts/deploys";
import { DialogButton } from "../parts/dialog";
import { Diff } from "../parts/diff";
import { FollowSection } from "../parts/follow";
import { FormDialog, TextField } from "../parts/form";
import { LocksSection } from "../parts/locks";
import { MaintenanceButton, MaintenanceNotice } from "../parts/maintenance";
import { KeptSection, OperationNotices, stackOperations } from "../parts/operations";
import { perform } from "../parts/perform";
import { PolicySection } from "../parts/policy";
import { PreviewsSection } from "../parts/previews";
import { Problems } from "../parts/problems";
import { RestoreNotices, RestoreStackButton } from "../parts/restore";
import { RolloutSection } from "../parts/rollout";
import { Services } from "../parts/services";
import { type Column, Table } from "../parts/table";
import { VariablesSection } from "../parts/variables";
import { link, useParams } from "../router";
import type { File as TextFile, Overview, ServiceRow, Stack, StackState } from "../wire";
import { NewStackButton } from "./overview";
import { AddressesSection } from "./sites";
import { VolumesSection } from "./volumes";

interface StackRow {
  name: string;
  parent?: string;
  services: ServiceRow[];
  verdict?: StackState;
}

function groupByStack(overview: Overview): StackRow[] {
  const stacks = new Map<string, StackRow>();
  for (const name of overview.Followed ?? []) stacks.set(name, { name, services: [] });
  for (const [name, parent] of Object.entries(overview.Parents ?? {})) stacks.set(name, { name, parent, services: [] });
  for (const service of Object.values(overview.Services ?? {})) {
    const row = stacks.get(service.Stack) ?? { name: service.Stack, services: [] };
    row.services.push(service);
    row.verdict = overview.Stacks?.[row.name];
    if (row.name) stacks.set(row.name, row);
  }

  return [...stacks.values()].sort((a, b) => compareText(a.name, b.name));
}

/** Shows the verdict on a stack, and how many of its services are in that state unless it is a plain one. */
function StackBadge({ verdict }: { verdict?: StackState | null }) {
  if (!verdict) return <Badge state="no services" tone={toneOf("warning")} />;

  const isPlain = ["up", "in maintenance", "stopped", "done", "scheduled"].includes(verdict.State);
  return (
    <Badge state={isPlain ? verdict.State : `${verdict.Services} ${verdict.State}`} tone={toneOf(verdict.State)} />
  );
}

const total = (row: StackRow, field: "Running" | "CPU" | "Memory") => sum(row.services, (s) => s[field]);

const columns: Column<StackRow>[] = [
  {
    title: "Stack",
    cell: (s) => (
      <>
        <a href={link("stack", s.name)}>{s.name}</a>
        {s.parent && <span class="muted"> preview of {s.parent}</span>}
      </>
    ),
    sort: (s) => s.name,
  },
  { title: "State", cell: (s) => <StackBadge verdict={s.verdict} /> },
  { title: "Services", kind: "number", cell: (s) => integer(s.services.length), sort: (s) => s.services.length },
  { title: "Tasks", kind: "number", cell: (s) => integer(total(s, "Running") ?? 0), sort: (s) => total(s, "Running") },
  { title: "Cores", kind: "number", cell: (s) => cores(total(s, "CPU")), sort: (s) => total(s, "CPU") },
  { title: "Memory", kind: "number", cell: (s) => bytes(total(s, "Memory")), sort: (s) => total(s, "Memory") },
];

export function StacksPage() {
  const { filter } = useParams();
  const empty = filter ? (
    <Empty title={`No stack matches "${filter}"`} />
  ) : (
    <Empty title="No stacks yet" command="shoal deploy">
      A stack is a group of services that are deployed from a Compose file.
    </Empty>
  );

  return (
    <Loaded from={useView<Overview>("overview")}>
      {(overview) => (
        <Page
          title="Stacks"
          actions={
            <>
              <Filter label="Filter stacks" />
              {overview.Can?.includes("restore-stack") && <RestoreStackButton />}
              <NewStackButton overview={overview} />
            </>
          }
        >
          <Table
            label="Stacks"
            columns={columns}
            rows={groupByStack(overview).filter((s) => matches(filter, s.name))}
            rowKey={(s) => s.name}
            empty={empty}
          />
          <KeptSection />
          <LocksSection />
        </Page>
      )}
    </Loaded>
  );
}

const valueField = {
  label: "New value",
  name: "data",
  required: true,
  hint: "The value is stored exactly as you type it, including a trailing line break.",
};

/** Starts from the config's content. The diff is live, so it also shows another user's change in between. */
function ConfigField({ name }: { name: string }) {
  const { data, error } = useView<TextFile>("config/" + name);
  const [typed, setTyped] = useState<string>();

  return (
    <>
      <ErrorNotice error={error} />
      <TextField
        {...valueField}
        rows={12}
        value={typed ?? data?.Text ?? ""}
        onInput={(event) => setTyped(event.currentTarget.value)}
      />
      {data && <Diff name={name} from={data.Text} to={typed ?? data.Text} />}
    </>
  );
}

function rotateAction(kind: string, name: string): Action {
  return {
    name: "rotate-" + kind,
    verb: "Rotate",
    title: `Rotate ${kind} ${name}`,
    target: name,
    fields: kind === "config" ? <ConfigField name={name} /> : <TextField {...valueField} />,
    read: (values) => ({ Data: values.data }),
  };
}

function Resources({ stack }: { stack: Stack }) {
  const rows = Object.entries({ network: stack.Networks, secret: stack.Secrets, config: stack.Configs }).flatMap(
    ([kind, names]) => (names ?? []).map((name) => ({ kind, name })),
  );

  return (
    <Section title="Networks, secrets and configs">
      <Table
        label="Networks, secrets and configs"
        rows={rows}
        rowKey={(r) => r.kind + r.name}
        columns={[
          { title: "Name", cell: (r) => r.name },
          { title: "Kind", cell: (r) => r.kind },
          {
            title: "Actions",
            kind: "actions",
            cell: (r) => <ActionButtons actions={[rotateAction(r.kind, r.name)]} can={stack.Can} />,
          },
        ]}
        empty={<Empty title="This stack has no networks, secrets or configs" />}
      />
    </Section>
  );
}

function ProtectButton({ Name, IsProtected }: Stack) {
  const verb = IsProtected ? "Unprotect" : "Protect";
  const title = `${verb} ${Name}`;
  return (
    <DialogButton text={verb} label={title}>
      <FormDialog
        title={title}
        verb={verb}
        danger={IsProtected}
        onSubmit={() => perform("protect-stack", { Target: Name, Protect: !IsProtected })}
      >
        <p>
          A protected stack cannot be removed. Shoal also refuses a deploy that would take away data, a route, a
          variable or an access restriction, unless you allow that for the deploy.
        </p>
        <p>Without protection, deploys from Git and from scripts only warn about most of these changes.</p>
      </FormDialog>
    </DialogButton>
  );
}

function StackDetails({ stack }: { stack: Stack }) {
  const { Name, Can } = stack;
  const services = Object.values(stack.Services ?? {});
  const canBeProtected = stack.IsProtected || (!stack.Parent && services.length > 0);
  const actions = (
    <>
      <a class="button" href={link("logs", "", { q: "stack:" + Name })}>
        Logs
      </a>
      <a class="button" href={link("activity", Name)}>
        Audit log
      </a>
      <MaintenanceButton stack={stack} />
      {Can?.includes("protect-stack") && canBeProtected && <ProtectButton {...stack} />}
      <ActionButtons actions={stackOperations(stack)} can={Can} />
      {Can?.includes("deploy") && (
        <a class="button primary" href={link("edit", Name)}>
          Edit
        </a>
      )}
    </>
  );

  return (
    <Page
      title={Name}
      crumbs={[["Stacks", link("stacks")]]}
      summary={
        <>
          <StackBadge verdict={stack.Verdict} />
          {stack.Maintenance?.IsOn && stack.Verdict?.State !== "in maintenance" && (
            <Badge state="maintenance" tone="warning" />
          )}
          {stack.IsProtected && <Badge state="protected" tone="good" />}
        </>
      }
      actions={actions}
    >
      <Problems list={stack.Problems} />
      <OperationNotices {...stack} />
      <MaintenanceNotice stack={stack} />
      <RestoreNotices {...stack} />
      <RolloutSection stack={stack} />
      <AddressesSection stack={stack} />
      <LocksSection stack={Name} />
      <FollowSection stack={stack} />
      <Services services={services} stack={Name} />
      <VariablesSection stack={stack} />
      <VolumesSection includes={(v) => v.Stack === Name} />
      <DeploysSection stack={stack} />
      <PreviewsSection stack={stack} />
      <PolicySection stack={stack} />
      <Resources stack={stack} />
    </Page>
  );
}

export function StackPage({ name }: { name: string }) {
  return <Loaded from={useView<Stack>("stack/" + name)}>{(stack) => <StackDetails stack={stack} />}</Loaded>;
}
