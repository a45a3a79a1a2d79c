// The images that the swarm keeps because no registry has them.

import { bytes, capitalize, count, matches } from "../format";
import { useView } from "../live";
import { Ago, Badge, CopyButton, Empty, Filter, Loaded, Page, Remark } from "../parts/basics";
import { ServiceLinks } from "../parts/services";
import { type Column, Table } from "../parts/table";
import { useParams } from "../router";
import type { ImageRow, Images } from "../wire";

const maxNames = 3;

const shortID = (image: ImageRow) => image.ID.replace("sha256:", "").slice(0, 12);
const namesOf = (image: ImageRow) => (image.Names?.length ? image.Names : [image.Reference.split("@")[0]]);

/** Only admins get the problem's text, which names nodes. */
const lacksCopies = (image: ImageRow) => Boolean(image.Problem || (image.Current && image.Copies < image.WantedCopies));

function stateOf(image: ImageRow): [state: string, tone: string] {
  const { Current, Services, Revisions, Copies } = image;
  if (lacksCopies(image)) return Copies > 0 ? ["too few copies", "warning"] : ["unavailable", "critical"];
  if (Current) return ["in use", "good"];
  return [Services || Revisions ? "kept for rollback" : "unused", "idle"];
}

function Names(image: ImageRow) {
  const names = namesOf(image);
  return (
    <>
      {names.slice(0, maxNames).map((name) => (
        <div class="name">
          <strong>{name}</strong>
        </div>
      ))}
      {names.length > maxNames && `and ${names.length - maxNames} more`}
      <p class="muted">
        {[shortID(image), ...(image.Platforms ?? []), image.Pushed && "pushed"].filter(Boolean).join(", ")}
      </p>
    </>
  );
}

function Copies({ Copies, WantedCopies, Nodes }: ImageRow) {
  return (
    <div>
      {Copies} of {WantedCopies}
      {Nodes && <p class="muted">{Nodes.join(", ")}</p>}
    </div>
  );
}

function Users({ Services = [], Revisions }: ImageRow) {
  return (
    <div>
      {(Services.length > 0 || !Revisions) && <ServiceLinks names={Services} />}
      {Revisions && <p class="muted">{count(Revisions, "revision")}</p>}
    </div>
  );
}

const columns: Column<ImageRow>[] = [
  { title: "Image", cell: Names, sort: (image) => namesOf(image)[0] },
  { title: "State", cell: (image) => <Badge state={stateOf(image)[0]} tone={stateOf(image)[1]} /> },
  { title: "Used by", kind: "text", cell: Users },
  { title: "Copies", kind: "text", cell: Copies },
  { title: "Size", kind: "number", cell: (image) => bytes(image.Size), sort: (image) => image.Size },
  { title: "Added", kind: "number", cell: (image) => <Ago time={image.CreatedAt} /> },
  { title: "Actions", kind: "actions", cell: (image) => <CopyButton text={image.Reference} label="Copy name" /> },
];

function Content({ Images }: Images) {
  const { filter } = useParams();
  const all = Object.values(Images ?? {}).sort(
    (a, b) => +lacksCopies(b) - +lacksCopies(a) || Date.parse(b.CreatedAt) - Date.parse(a.CreatedAt),
  );
  const selected = (image: ImageRow) =>
    matches(filter, image.Reference, image.Stack, stateOf(image)[0], ...namesOf(image), image.Services?.join(" "));
  const summary = all.length > 0 && `${count(all.length, "image")} stored in the swarm`;

  return (
    <Page title="Images" summary={summary} actions={all.length > 0 && <Filter label="Filter images" />}>
      <Table
        label="Images"
        columns={columns}
        rows={all.filter(selected)}
        rowKey={(image) => image.ID}
        remarks={(image) => [image.Problem && <Remark tone={stateOf(image)[1]} text={capitalize(image.Problem)} />]}
        empty={
          all.length > 0 ? (
            <Empty title={`No image matches "${filter}"`} />
          ) : (
            <Empty title="No images are stored in the swarm" command="shoal deploy">
              This page lists the images that a deploy builds or that you push to the swarm. It does not list images
              from a registry.
            </Empty>
          )
        }
      />
    </Page>
  );
}

export function ImagesPage() {
  return <Loaded from={useView<Images>("images")}>{(view) => <Content {...view} />}</Loaded>;
}
