// Numbers, sizes and times as text. A missing value is a dash.

export const MISSING = "–";

const orMissing = (format) => (value) => (value == null || Number.isNaN(value) ? MISSING : format(value));
const whole = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });
const two = (number) => String(number).padStart(2, "0");

function scaled(value, step, units) {
  let index = 0;
  for (; Math.abs(value) >= step - 0.5 && index < units.length - 1; index++) value /= step;
  return short.format(value) + units[index];
}

export const count = orMissing((value) => whole.format(value));
export const compact = orMissing((value) => scaled(value, 1000, ["", "k", "M", "G"]));
export const rate = orMissing((value) => (value >= 100 ? count(value) : String(+value.toFixed(1))));
export const bytes = orMissing((value) => scaled(value, 1000, [" B", " kB", " MB", " GB", " TB"]));
export const plural = (number, one, many = `${one}s`) => `${count(number)} ${number === 1 ? one : many}`;

/** Formats a duration that is given in milliseconds. */
export const milliseconds = orMissing((value) =>
  value >= 1000 ? seconds(value / 1000) : `${short.format(+value.toFixed(2))} ms`,
);

/** Formats a duration that is given in seconds. */
export const seconds = orMissing((value) => {
  const minutes = Math.floor(value / 60);
  const hours = Math.floor(minutes / 60);
  if (value < 60) return `${short.format(+value.toFixed(1))} s`;
  if (minutes < 60) return `${minutes} min`;
  if (hours < 48) return minutes % 60 ? `${hours} h ${minutes % 60} min` : `${hours} h`;
  return `${Math.floor(hours / 24)} days`;
});

// A time is anything that `new Date` takes. It is shown in the browser's time zone.

/** Formats a time with its date and its zone, in a form that `zkd undo --at` accepts. */
export const moment = orMissing((time) => {
  const date = new Date(time);
  const ahead = -date.getTimezoneOffset();
  const offset = [Math.trunc(ahead / 60), ahead % 60].map((part) => two(Math.abs(part))).join(":");
  const zone = ahead === 0 ? " UTC" : `${ahead > 0 ? "+" : "-"}${offset}`;
  return `${date.getFullYear()}-${dayTick(date)} ${minuteTick(date)}:${two(date.getSeconds())}${zone}`;
});

/** The labels of an axis, which has no room for a `moment`. */
export const dayTick = (date) => `${two(date.getMonth() + 1)}-${two(date.getDate())}`;
export const minuteTick = (date) => `${two(date.getHours())}:${two(date.getMinutes())}`;

export const ago = orMissing((time) => {
  const passed = Math.round((Date.now() - new Date(time)) / 1000);
  return passed < 2 ? "just now" : `${seconds(passed)} ago`;
});

/** Returns "server 2", or "servers 2 and 3". */
export const servers = (ids) =>
  ids.length > 1 ? `servers ${ids.slice(0, -1).join(", ")} and ${ids.at(-1)}` : `server ${ids[0]}`;

export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);
