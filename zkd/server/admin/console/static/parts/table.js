// A table whose rows become labelled blocks on a narrow screen.

import { html } from "../lib/libraries.js";
import { Icon } from "./icon.js";

/** Returns { field, descending } for a `sort`, which is a field with "-" before it if the largest come first. */
export const orderOf = (sort = "") => ({ field: sort.replace(/^-/, ""), descending: sort.startsWith("-") });

/** Calls `onSort` with the next `sort`: the reverse of the present one, or else `first`. */
export function SortButton({ label, field, sort, onSort, first = field, ...attributes }) {
  const order = orderOf(sort ?? "");
  const chosen = order.field === field;
  const next = !chosen ? first : order.descending ? field : `-${field}`;
  return html`
    <button type="button" class="sort ${chosen ? directionOf(order) : ""}" onClick=${() => onSort(next)}
      ...${attributes}>
      ${label}<${Icon} name="up" />
    </button>
  `;
}

export const directionOf = ({ descending }) => (descending ? "descending" : "ascending");

/** The header of a column that can be sorted. It takes the properties of SortButton. */
export function SortHeader({ kind, ...button }) {
  const order = orderOf(button.sort ?? "");
  return html`
    <th scope="col" class=${kind} aria-sort=${order.field === button.field ? directionOf(order) : null}>
      <${SortButton} ...${button} />
    </th>
  `;
}

/**
 * A column is { title, cell(row), kind, field, first }. `kind` has classes of its cells, which styles/parts.css
 * lists. A column with a `field` has a SortHeader, and the caller sorts the rows.
 */
export function Table({ label, columns, rows, rowKey, sort, onSort }) {
  const title = ({ title: text, kind, field, first }) =>
    field && onSort
      ? html`<${SortHeader} label=${text} kind=${kind} field=${field} first=${first} sort=${sort} onSort=${onSort} />`
      : html`<th scope="col" class=${kind}>${text}</th>`;
  const line = (row, index) => html`
    <tr key=${rowKey ? rowKey(row) : index}>
      ${columns.map((column) => html`<td class=${column.kind} data-title=${column.title}>${column.cell(row)}</td>`)}
    </tr>
  `;
  return html`
    <div class="table stacking">
      <table aria-label=${label}>
        <thead><tr>${columns.map(title)}</tr></thead>
        <tbody>${rows.map(line)}</tbody>
      </table>
    </div>
  `;
}
