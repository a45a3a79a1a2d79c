import { timestamp } from "../format";
import { link } from "../router";
import type { Stack } from "../wire";
import { Badge, Remark, Section, toneOf } from "./basics";
import { Table } from "./table";

/** Lists a stack's previews or, on the page of one, describes that. */
export function PreviewsSection({ stack }: { stack: Stack }) {
  if (!stack.Previews) return null;

  return (
    <Section title={stack.Parent ? "Preview of " + stack.Parent : "Previews"}>
      <Table
        label="Previews"
        rows={stack.Previews}
        rowKey={(p) => p.Stack}
        empty={null}
        columns={[
          {
            title: "Preview",
            cell: (p) => (
              <>
                <a href={link("stack", p.Stack)}>{p.Stack}</a>
                {p.HasData && <p class="muted">with a copy of the data</p>}
                {p.Problem && <Remark tone="critical" text={p.Problem} />}
              </>
            ),
          },
          { title: "State", cell: (p) => <Badge state={p.State} tone={toneOf(p.State === "live" ? "ok" : p.State)} /> },
          {
            title: "Address",
            kind: "text",
            cell: (p) =>
              p.URLs?.map((url) => (
                <p key={url}>
                  <a href={url} target="_blank" rel="noreferrer">
                    {url}
                  </a>
                </p>
              )),
          },
          { title: "Expires", kind: "text", cell: (p) => timestamp(p.EndsAt).slice(0, 16) },
        ]}
      />
    </Section>
  );
}
