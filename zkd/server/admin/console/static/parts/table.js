// A table whose rows become labelled blocks on a narrow screen.

import { html } from "../lib/libraries.js";

/** A column is { title, cell(row), kind }. `kind` has classes of its cells, which styles/parts.css lists. */
export function Table({ label, columns, rows, rowKey }) {
  const title = (column) => html`<th scope="col" class=${column.kind}>${column.title}</th>`;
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
