// Line icons on a grid of 24 units. They are decoration: the text beside them has the meaning.

import { html } from "../lib/libraries.js";

const circle = (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
const RING = circle(12, 12, 9);
const PATHS = {
  ensemble: `${circle(12, 6, 2.6)}${circle(5.5, 17.5, 2.6)}${circle(18.5, 17.5, 2.6)}M10.7 8.4l-3.9 6.8M13.3 8.4l3.9 6.8M8.2 17.5h7.6`,
  charts: "M3 12.5h4l3-7.5 4 14 3-6.5h4",
  tree: "M4 4h7v4H4zM13 10h7v4h-7zM13 17h7v4h-7zM7.5 8v11H13M7.5 12H13",
  sessions: "M9 3v4M15 3v4M6 7h12v4a6 6 0 0 1-12 0zM12 17v4",
  locks: "M5.5 10.5h13V20h-13zM8 10.5V8a4 4 0 0 1 8 0v2.5",
  top: "M4 6h16M4 12h11M4 18h6",
  slow: `${circle(12, 13.5, 7.5)}M12 9.5v4l2.5 1.5M9.5 3h5`,
  tenants: "M4 4h7v7H4zM13 4h7v7h-7zM4 13h7v7H4zM13 13h7v7h-7z",
  backups: "M3.5 4.5h17V9h-17zM5 9v10.5h14V9M10 13h4",
  runbooks: "M12 6.5C10 5 7 4.5 3.5 5v13.5C7 18 10 18.5 12 20c2-1.5 5-2 8.5-1.5V5C17 4.5 14 5 12 6.5V20",
  access: `${circle(8, 15.5, 4.5)}M11.2 12.3 20 3.5M16.5 7l3 3M14 9.5l2 2`,
  good: `${RING}M8 12.3l2.8 2.8 5.2-5.6`,
  warning: "M12 4 2.8 20h18.4zM12 10v4.5M12 17.2v.1",
  critical: `${RING}M12 7.5V13M12 16.3v.1`,
  info: `${RING}M12 11v5.5M12 7.7v.1`,
  search: `${circle(10.5, 10.5, 6.5)}M15.5 15.5 20 20`,
  light: `${circle(12, 12, 4)}M12 3v1.5M12 19.5V21M3 12h1.5M19.5 12H21M5.6 5.6l1.1 1.1M17.3 17.3l1.1 1.1M5.6 18.4l1.1-1.1M17.3 6.7l1.1-1.1`,
  dark: "M20 14.2A8.3 8.3 0 0 1 9.8 4 8.3 8.3 0 1 0 20 14.2z",
  leave: "M10 4H5v16h5M10 12h10M16 8l4 4-4 4",
  right: "M9.5 6l6 6-6 6",
  left: "M14.5 6l-6 6 6 6",
  up: "M12 19V5M6.5 10.5 12 5l5.5 5.5",
  close: "M6.5 6.5l11 11M17.5 6.5l-11 11",
  folder: "M3.5 5.5h6l2 2.5h9v10.5h-17z",
  znode: "M6 3.5h8l4 4v13H6zM13.5 3.5V8H18",
  ephemeral: "M13 3 5.5 13.5H11L10.5 21l8-10.5H13z",
  copy: "M9 9h11v11H9zM15 5.5V4H4v11h1.5",
  empty: "M3.5 13.5 6.5 5h11l3 8.5V19h-17zM3.5 13.5h5l1 2.5h5l1-2.5h5",
};

export function Icon({ name }) {
  return html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true"><path d=${PATHS[name]} /></svg>`;
}

/** A button that shows only an icon. `label` is its name and its tooltip. */
export function IconButton({ label, icon, ...attributes }) {
  return html`
    <button type="button" class="button quiet" aria-label=${label} title=${label} ...${attributes}>
      <${Icon} name=${icon} />
    </button>
  `;
}
