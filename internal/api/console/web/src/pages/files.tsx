// The files in a volume, in a checkpoint or in set-aside data.

import { useEffect, useRef, useState } from "preact/hooks";
import { asFailure, Failure, get, getBlob, type Loadable, putBlob, token, useLoaded } from "../api";
import { bytes, dateTime, integer } from "../format";
import { Empty, ErrorNotice, Filter, Loaded, Notice, Outline, Page } from "../parts/basics";
import { DialogButton, showToast } from "../parts/dialog";
import { Field, Form, FormDialog } from "../parts/form";
import { type Column, Table } from "../parts/table";
import { encodeParams, link, navigate, type Params, setParams, useParams } from "../router";
import type { FileListing, FileRow, Outcome, VolumeVersion } from "../wire";

/** A path in one version of a volume. */
interface Place {
  id: string;
  version?: string;
  path?: string;
}

const address = ({ id, ...params }: Place & Params, route = "") =>
  `files/${encodeURIComponent(id)}${route}${encodeParams(params)}`;
const linkTo = ({ id, version }: Place, path?: string) => link("files", id, { version, path });

async function download(place: Place, name: string) {
  const anchor = document.createElement("a");
  anchor.download = name;
  anchor.href = "api/" + address({ ...place }, "/content");
  if (!token.value) return anchor.click();

  // A link cannot carry the token of `shoal console`, so the browser has to hold the whole file first.
  try {
    showToast(`Downloading ${name}…`);
    const content = await getBlob(address({ ...place }, "/content"));
    anchor.href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
    anchor.click();
    setTimeout(() => URL.revokeObjectURL(anchor.href), 60_000);
    showToast("Downloaded " + name);
  } catch (error) {
    showToast(`Downloading ${name} failed: ${asFailure(error).message}`);
  }
}

function DownloadButton({ place, name, file }: { place: Place; name: string; file: FileRow }) {
  if (file.Kind !== "file" && file.Kind !== "folder") return null;

  const saved = file.Kind === "folder" ? name + ".tar" : name;
  return (
    <button type="button" aria-label={"Download " + name} onClick={() => download(place, saved)}>
      Download
    </button>
  );
}

/** Saves a file. The node checks `replaces` too, but only after the transfer and its entry in the audit log. */
async function save(place: Place, content: Blob, replaces: string) {
  const { File: present } = await get<FileListing>(address({ ...place }));
  if (!replaces && present) throw new Failure(`${present.Name} exists already, so nothing was uploaded.`);
  if (replaces && replaces !== "any" && present && present.Hash !== replaces)
    throw new Failure("The file has changed since you opened it, so nothing was saved. Copy your edits, and reload.");

  showToast((await putBlob<Outcome>(address({ ...place, replaces }, "/content"), content)).Message);
}

function UploadDialog({ place, onDone }: { place: Place; onDone: () => void }) {
  async function upload(values: Record<string, unknown>) {
    const file = values.file as File;
    const path = [place.path, encodeURIComponent(file.name)].filter(Boolean).join("/");
    await save({ ...place, path }, file, values.replaces ? "any" : "");
    onDone();
  }

  return (
    <FormDialog title="Upload a file" verb="Upload" onSubmit={upload}>
      <Field label="File" name="file" type="file" required hint="A new file belongs to the owner of this folder." />
      <label class="check">
        <input type="checkbox" name="replaces" /> Replace a file of that name, whose content is then lost
      </label>
    </FormDialog>
  );
}

/** Returns a file's text, or undefined unless a text area can give back the same bytes. */
async function readText(place: Place): Promise<string | undefined> {
  const content = await (await getBlob(address({ ...place }, "/content"))).arrayBuffer();
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(content);
    return text.includes("\0") ? undefined : text;
  } catch {
    return undefined;
  }
}

function TextFile({ place, file, name, reload }: { place: Place; file: FileRow; name: string; reload: () => void }) {
  const { data, error } = useLoaded(async () => ({ text: await readText(place) }));
  const area = useRef<HTMLTextAreaElement>(null);
  if (!data) return error ? <ErrorNotice error={error} /> : <Outline />;
  if (data.text === undefined) return <Empty title="This file is not UTF-8 text">Download it to open it.</Empty>;

  // A text area turns each line break into \n.
  const breaks = new Set(data.text.match(/\r\n?|\n/g));
  const [lineBreak = "\n"] = breaks;
  const isReadOnly = Boolean(place.version) || breaks.size > 1;
  const text = (
    <textarea
      ref={area}
      class="card file-text"
      aria-label={"Text of " + name}
      defaultValue={data.text}
      readOnly={isReadOnly}
      spellcheck={false}
      autocapitalize="off"
      autocomplete="off"
    />
  );

  async function submit() {
    await save(place, new Blob([area.current!.value.replaceAll("\n", lineBreak)]), file.Hash!);
    reload();
  }

  if (!isReadOnly)
    return (
      <Form verb="Save" onSubmit={submit}>
        {text}
      </Form>
    );

  return (
    <>
      {!place.version && <Notice tone="idle">This file mixes kinds of line break, so it cannot be edited here.</Notice>}
      {text}
    </>
  );
}

function Folder({
  place,
  listing: { Children = [], Offset, Total, PageSize },
}: {
  place: Place;
  listing: FileListing;
}) {
  const { filter } = useParams();
  const columns: Column<FileRow>[] = [
    {
      title: "Name",
      cell: (f) =>
        f.Kind === "link" || f.Kind === "special" ? (
          <span>
            {f.Name} <span class="muted">{f.Target ? "→ " + f.Target : "socket, pipe or device"}</span>
          </span>
        ) : (
          <a href={linkTo(place, f.Path)}>{f.Kind === "folder" ? <strong>{f.Name}/</strong> : f.Name}</a>
        ),
    },
    { title: "Size", kind: "number", cell: (f) => f.Kind === "file" && bytes(f.Size) },
    { title: "Modified", cell: (f) => dateTime(f.Time) },
    { title: "Owner", cell: (f) => f.Owner },
    { title: "Mode", cell: (f) => <code>{f.Mode}</code> },
    {
      title: "Actions",
      kind: "actions",
      cell: (f) => <DownloadButton place={{ ...place, path: f.Path }} name={f.Name} file={f} />,
    },
  ];

  const turnTo = (text: string, to: number) => (
    <button onClick={() => setParams({ offset: to > 0 ? String(to) : "" }, "pushState")}>{text}</button>
  );
  return (
    <>
      {(Total > PageSize || Offset > 0) && (
        <div class="controls end">
          <span role="status">
            {Children.length > 0 &&
              `${integer(Offset + 1)} to ${integer(Offset + Children.length)} of ${integer(Total)}`}
          </span>
          {Offset > 0 && turnTo("Previous", Math.min(Offset, Total) - PageSize)}
          {Offset + PageSize < Total && turnTo("Next", Offset + PageSize)}
        </div>
      )}
      <Table
        label="Files"
        columns={columns}
        rows={Children}
        rowKey={(f) => f.Path}
        pageSize={PageSize}
        empty={<Empty title={filter ? `No name contains "${filter}"` : "No files"} />}
      />
    </>
  );
}

function describeVersion({ ID, Node, At, Before }: VolumeVersion): string {
  if (At) return `Checkpoint of ${dateTime(At)}, before revision ${Before}`;
  return ID ? `Set-aside data ${ID} on ${Node}` : "Live volume on " + Node;
}

function Content({ place, listing, reload }: { place: Place; listing: FileListing; reload: () => void }) {
  const { Volume, Stack, Versions, Trail = [], File: file, Error: error } = listing;
  const name = Trail.at(-1)?.Name ?? Volume;
  const trail = [[Volume, linkTo(place)], ...Trail.map((f) => [f.Name, linkTo(place, f.Path)])];
  const crumbs = [Stack ? [Stack, link("stack", Stack)] : ["Volumes", link("volumes")], ...trail.slice(0, -1)];

  const summary = file && (
    <>
      {file.Kind === "file" && <span>{bytes(file.Size)}</span>}
      <span>modified {dateTime(file.Time)}</span>
      <span>owner {file.Owner}</span>
      <code>{file.Mode}</code>
      {place.version && <span>read-only</span>}
    </>
  );
  const actions = (
    <>
      <select
        aria-label="Version"
        value={place.version ?? ""}
        onInput={(event) => navigate(linkTo({ ...place, version: event.currentTarget.value }, place.path))}
      >
        {Versions?.map((v) => (
          <option value={v.ID}>{describeVersion(v)}</option>
        ))}
      </select>
      {file?.Kind !== "file" && <Filter label="Filter by name" />}
      <button onClick={reload}>Reload</button>
      {file && <DownloadButton place={place} name={name} file={file} />}
      {file?.Kind === "folder" && !place.version && (
        <DialogButton text="Upload" label="Upload a file">
          <UploadDialog place={place} onDone={reload} />
        </DialogButton>
      )}
    </>
  );

  function body() {
    if (!file) return <ErrorNotice error={new Failure(error!.message)} />;
    if (file.Kind === "folder") return <Folder place={place} listing={listing} />;
    if (file.Kind !== "file")
      return <Empty title="This is not a regular file">{file.Target && "→ " + file.Target}</Empty>;
    if (!file.Hash) return <Empty title="This file is too large to show">Download it to open it.</Empty>;
    return <TextFile key={listing} place={place} file={file} name={name} reload={reload} />;
  }

  return (
    <Page title={name} crumbs={crumbs} summary={summary} actions={actions}>
      {body()}
    </Page>
  );
}

export function FilesPage({ name: id }: { name: string }) {
  const { version, path, filter, offset } = useParams();
  const [reloads, setReloads] = useState(0);
  const [state, setState] = useState<Loadable<[Place, FileListing]>>({});

  useEffect(() => {
    const control = new AbortController();
    const place = { id, version, path };
    get<FileListing>(address({ ...place, filter, offset }), control.signal).then(
      (listing) => control.signal.aborted || setState({ data: [place, listing] }),
      (error) => control.signal.aborted || setState({ error: asFailure(error) }),
    );
    return () => control.abort();
  }, [version, path, filter, offset, reloads]);

  // A folder's listing stays while it is filtered, so that the filter keeps the focus. That of another folder must go,
  // or an upload would land there.
  const shown = state.data?.[0];
  const isOutdated = shown && (shown.version !== version || shown.path !== path);
  const reload = () => setReloads((n) => n + 1);
  return (
    <Loaded from={isOutdated ? {} : state}>
      {([place, listing]) => <Content place={place} listing={listing} reload={reload} />}
    </Loaded>
  );
}
