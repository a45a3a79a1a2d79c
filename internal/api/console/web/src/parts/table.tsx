import { useState } from "preact/hooks";
import { compareText, integer, type Maybe } from "../format";
import { setParams, useParams } from "../router";
import type { Children } from "./basics";

export interface Column<T> {
  title: string;
  cell: (row: T) => Children;
  /** Makes the column sortable. Numbers start with the largest. A page has at most one sortable table. */
  sort?: (row: T) => Maybe<number | string>;
  /** Text wraps and takes a whole line on a phone; so does the first column. */
  kind?: "text" | "number" | "actions";
}

interface TableProps<T> {
  label: string;
  columns: Column<T>[];
  rows: T[];
  /** Keeps the focus on its row when the order changes. */
  rowKey?: (row: T) => string | number;
  /** Puts headings between the rows, until the user sorts them. */
  groups?: { of: (row: T) => string; heading: (group: string) => Children };
  /** Returns what to say below a row, over the whole width. It skips what is falsy. */
  remarks?: (row: T) => Children[];
  empty?: Children;
  pageSize?: number;
}

/** Returns columns for a page on which another table is the sortable one. */
export const unsorted = <T,>(columns: Column<T>[]) => columns.map((column) => ({ ...column, sort: undefined }));

function sortRows<T>(rows: T[], value: NonNullable<Column<T>["sort"]>, reverse: boolean): T[] {
  const sorted = rows.toSorted((first, second) => {
    const a = value(first) ?? -1;
    const b = value(second) ?? -1;
    return typeof a === "number" && typeof b === "number" ? b - a : compareText(String(a), String(b));
  });

  return reverse ? sorted.reverse() : sorted;
}

function Header<T>({ column: { title, sort, kind } }: { column: Column<T> }) {
  const params = useParams();
  if (!sort)
    return (
      <th class={kind}>
        <span class={kind === "actions" ? "unseen" : ""}>{title}</span>
      </th>
    );

  const active = params.sort === title;
  const direction = (kind === "number") === !params.reverse ? "descending" : "ascending";
  const next = active && params.reverse ? { sort: "", reverse: "" } : { sort: title, reverse: active ? "1" : "" };
  return (
    <th class={kind} aria-sort={active ? direction : undefined}>
      <button aria-label={"Sort by " + title} onClick={() => setParams(next)}>
        {title}
      </button>
    </th>
  );
}

/** A table that draws a page of rows at a time, and becomes a list where it lacks room. */
export function Table<T>({ label, columns, rows, rowKey, groups, remarks, empty, pageSize = 100 }: TableProps<T>) {
  const params = useParams();
  const [limit, setLimit] = useState(pageSize);
  if (rows.length === 0) return <>{empty}</>;

  const sort = columns.find((column) => column.title === params.sort)?.sort;
  const shown = (sort ? sortRows(rows, sort, Boolean(params.reverse)) : rows).slice(0, limit);
  const body: Children[] = [];
  for (const [i, row] of shown.entries()) {
    if (groups && !sort && (i === 0 || groups.of(row) !== groups.of(shown[i - 1]))) {
      body.push(
        <tr class="group" key={"group " + groups.of(row)}>
          <td colSpan={columns.length}>{groups.heading(groups.of(row))}</td>
        </tr>,
      );
    }

    body.push(
      <tr key={rowKey?.(row) ?? i} data-row>
        {columns.map((column) => (
          <td class={column.kind} data-title={column.title}>
            {column.cell(row) || null}
          </td>
        ))}
      </tr>,
    );

    const below = remarks?.(row).filter(Boolean);
    if (below?.length) {
      body.push(
        <tr class="remarks" key={"remarks " + (rowKey?.(row) ?? i)}>
          <td colSpan={columns.length}>{below}</td>
        </tr>,
      );
    }
  }

  const texts = columns.slice(1).filter((column) => column.kind === "text").length;
  const isBroad = columns.length > 4 || (columns.length === 4 && texts > 1);
  return (
    <div class={isBroad ? "card table broad" : "card table"}>
      <table aria-label={label}>
        <thead>
          <tr>
            {columns.map((column) => (
              <Header column={column} />
            ))}
          </tr>
        </thead>
        <tbody>{body}</tbody>
      </table>
      {rows.length > limit && (
        <div class="more">
          {integer(limit)} of {integer(rows.length)}
          <button onClick={() => setLimit(limit * 2)}>Show more</button>
        </div>
      )}
    </div>
  );
}
