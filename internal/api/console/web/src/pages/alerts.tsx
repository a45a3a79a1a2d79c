import { asFailure } from "../api";
import { dateTime, duration } from "../format";
import { useView } from "../live";
import { formatSpan, ReceiverDialog, RuleDialog, SilenceDialog } from "../parts/alertforms";
import { Ago, Badge, Empty, Loaded, Notice, Page, Prose, Section } from "../parts/basics";
import { DialogButton, showToast } from "../parts/dialog";
import { FormDialog } from "../parts/form";
import { perform } from "../parts/perform";
import { type Column, Table } from "../parts/table";
import { link } from "../router";
import type { AlertRuleStatus, Alerts, AlertStatus, ReceiverStatus, Silence } from "../wire";

function RemoveButton({ kind, id, name, effect }: Record<"kind" | "id" | "name" | "effect", string>) {
  const title = `Remove ${kind} ${name}`;
  return (
    <DialogButton text="Remove" label={title}>
      <FormDialog
        title={title}
        verb="Remove"
        danger
        onSubmit={() => perform(kind === "silence" ? "unsilence" : "remove-" + kind, { Target: id })}
      >
        <p>{effect}</p>
      </FormDialog>
    </DialogButton>
  );
}

function Description({ alert: { Subject, What, Why, Outcome } }: { alert: AlertStatus }) {
  const page = { service: "service", node: "node", follow: "stack" }[Subject.Kind as string];
  return (
    <>
      {page ? <a href={link(page, Subject.ID)}>{What}</a> : What}
      <p class="muted">
        <Prose text={Outcome ?? Why ?? ""} />
      </p>
    </>
  );
}

function AlertState({ alert }: { alert: AlertStatus }) {
  if (alert.SilencedBy) return <Badge state="silenced" tone="idle" />;
  if (alert.EndedAt) return <Badge state="clearing" tone="good" />;
  return alert.FiredAt ? <Badge state={alert.Level} /> : <Badge state="pending" tone="busy" />;
}

const openColumns: Column<AlertStatus>[] = [
  { title: "Alert", cell: (a) => <Description alert={a} /> },
  { title: "State", cell: (a) => <AlertState alert={a} /> },
  { title: "Started", cell: (a) => <Ago time={a.Since} /> },
];

const silenceButton: Column<AlertStatus> = {
  title: "Actions",
  kind: "actions",
  cell: (a) =>
    !a.SilencedBy && (
      <DialogButton text="Silence" label={"Silence " + a.What}>
        <SilenceDialog alert={a} />
      </DialogButton>
    ),
};

const pastColumns: Column<AlertStatus>[] = [
  openColumns[0],
  { title: "Started", cell: (a) => a.Since && dateTime(a.Since) },
  {
    title: "Duration",
    kind: "number",
    cell: (a) => a.Since && duration(Date.parse(a.EndedAt ?? a.ClearedAt!) - Date.parse(a.Since)),
  },
];

function scopeOf({ Spec }: Silence): string {
  const keys = (["Rule", "Stack", "Service", "Node"] as const).filter((key) => Spec[key]);
  return keys.map((key) => `${key.toLowerCase()} ${Spec[key]}`).join(", ") || "all alerts";
}

const silenceColumns: Column<Silence>[] = [
  {
    title: "Applies to",
    cell: (s) => (
      <>
        {scopeOf(s)}
        <p class="muted">{s.Spec.Why}</p>
      </>
    ),
  },
  { title: "Until", cell: (s) => dateTime(s.Until) },
  {
    title: "Actions",
    kind: "actions",
    cell: (s) => (
      <RemoveButton
        kind="silence"
        id={s.ID}
        name={"of " + scopeOf(s)}
        effect="Shoal will send notifications for these alerts again."
      />
    ),
  },
];

function Delivery({ receiver: { Delivery, Queued } }: { receiver: ReceiverStatus }) {
  if (Delivery.Problem)
    return (
      <>
        <Badge state="failed" /> {Delivery.Problem}
        {Queued > 0 && `; ${Queued} waiting`}
      </>
    );
  return Delivery.SentAt ? (
    <>
      sent <Ago time={Delivery.SentAt} />
    </>
  ) : (
    <span class="muted">nothing sent yet</span>
  );
}

function testReceiver(name: string) {
  showToast(`Sending a test message to ${name}…`);
  perform("test-receiver", { Target: name }).catch((error) => showToast(asFailure(error).message));
}

const receiverColumns: Column<ReceiverStatus>[] = [
  { title: "Receiver", cell: (r) => r.Spec.Name },
  { title: "Type", cell: (r) => r.Spec.Type },
  {
    title: "Receives",
    kind: "text",
    cell: ({ Spec }) =>
      Spec.Type === "heartbeat"
        ? "a request every minute"
        : `${Spec.Level === "critical" ? "critical" : "all"} alerts${Spec.Stack ? " of " + Spec.Stack : ""}`,
  },
  { title: "Delivery", kind: "text", cell: (r) => <Delivery receiver={r} /> },
  {
    title: "Actions",
    kind: "actions",
    cell: ({ Spec: { Name } }) => (
      <>
        <button aria-label={"Test " + Name} onClick={() => testReceiver(Name)}>
          Test
        </button>
        <RemoveButton
          kind="receiver"
          id={Name}
          name={Name}
          effect="Shoal stops sending alerts to this receiver. The secret that holds its URL or password is kept."
        />
      </>
    ),
  },
];

const ruleColumns: Column<AlertRuleStatus>[] = [
  { title: "Rule", cell: (r) => r.Spec.Name },
  { title: "Condition", kind: "text", cell: (r) => r.Condition },
  { title: "Fires", cell: (r) => (r.Spec.For ? "after " + formatSpan(r.Spec.For) : "immediately") },
  { title: "Level", cell: (r) => (r.Spec.Off ? <Badge state="off" tone="idle" /> : r.Spec.Level) },
  {
    title: "Actions",
    kind: "actions",
    cell: (r) => (
      <>
        {!r.BuiltIn && (
          <RemoveButton
            kind="rule"
            id={r.Spec.Name}
            name={r.Spec.Name}
            effect="This rule will no longer raise alerts."
          />
        )}
        <DialogButton text="Change" label={"Change rule " + r.Spec.Name}>
          <RuleDialog rule={r} />
        </DialogButton>
      </>
    ),
  },
];

function Administration({ view }: { view: Alerts }) {
  return (
    <>
      <Section
        title="Receivers"
        actions={
          <DialogButton text="Add a receiver">
            <ReceiverDialog />
          </DialogButton>
        }
      >
        <Table
          label="Receivers"
          columns={receiverColumns}
          rows={view.Receivers ?? []}
          rowKey={(r) => r.ID}
          empty={
            <Empty title="No notifications are set up">
              Add a receiver to get alerts in a chat, by email or through a webhook.
            </Empty>
          }
        />
      </Section>
      <Section
        title="Rules"
        actions={
          <DialogButton text="Add a rule">
            <RuleDialog />
          </DialogButton>
        }
      >
        <Table label="Rules" columns={ruleColumns} rows={view.Rules ?? []} rowKey={(r) => r.Spec.Name} />
      </Section>
    </>
  );
}

function Content({ view }: { view: Alerts }) {
  const open = view.Alerts?.filter((alert) => !alert.ClearedAt) ?? [];
  const past = view.Alerts?.filter((alert) => alert.ClearedAt) ?? [];
  const silences = view.Silences ?? [];
  const canSilence = view.Can?.includes("silence");

  return (
    <Page
      title="Alerts"
      actions={
        canSilence && (
          <DialogButton text="Add a silence">
            <SilenceDialog />
          </DialogButton>
        )
      }
    >
      {view.Warnings?.map((text) => (
        <Notice tone="warning">
          <Prose text={text} />
        </Notice>
      ))}
      <Table
        label="Open alerts"
        pageSize={20}
        columns={canSilence ? [...openColumns, silenceButton] : openColumns}
        rows={open}
        rowKey={(a) => a.ID}
        empty={
          <Empty title="No open alerts">
            {past.length === 0 && "Problems from before the console or alerts were first used may be missing."}
          </Empty>
        }
      />
      {past.length > 0 && (
        <details>
          <summary>Past alerts</summary>
          <Table label="Past alerts" columns={pastColumns} rows={past} rowKey={(a) => a.ID} />
        </details>
      )}
      {silences.length > 0 && (
        <Section title="Silences">
          <Table
            label="Silences"
            columns={canSilence ? silenceColumns : silenceColumns.slice(0, -1)}
            rows={silences}
            rowKey={(s) => s.ID}
          />
        </Section>
      )}
      {view.Can?.includes("add-receiver") && <Administration view={view} />}
    </Page>
  );
}

export function AlertsPage() {
  return <Loaded from={useView<Alerts>("alerts")}>{(view) => <Content view={view} />}</Loaded>;
}
