// Line charts of values over time, drawn by uPlot.

import { minuteTick, moment } from "../lib/format.js";
import { html, uPlot, useEffect, useRef, useState } from "../lib/libraries.js";
import { useTheme } from "../lib/theme.js";

const COLORS = 6;
const HEIGHT = 164;
const translucent = (rgb, alpha) => rgb.replace("rgb(", "rgba(").replace(")", `, ${alpha})`);

const TIME_STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 180, 240, 360, 720].map((minutes) => minutes * 60);
const WHOLE_STEPS = Array.from({ length: 45 }, (_, index) => [1, 2, 5][index % 3] * 10 ** Math.floor(index / 3));

/** Returns the indexes of the values that no line reaches, because they lie between two gaps. */
function isolated(plot, series) {
  const values = plot.data[series];
  const alone = (index) => values[index] != null && values[index - 1] == null && values[index + 1] == null;
  return [...values.keys()].filter(alone);
}

function options(figure, { format, whole, span, onCursor }) {
  const style = getComputedStyle(figure);
  const colours = [...figure.querySelectorAll(".swatch")].map((swatch) => getComputedStyle(swatch).color);
  const axis = { stroke: style.color, font: `11px ${style.fontFamily}`, ticks: { show: false } };
  const times = (_plot, splits) => splits.map((second) => minuteTick(new Date(second * 1000)));
  return {
    width: figure.clientWidth,
    height: HEIGHT,
    padding: [10, 22, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, sync: { key: "charts" }, points: { size: 6 } },
    scales: {
      x: { range: () => span.current },
      y: { range: (_plot, _min, max) => [0, Math.max(whole || !(max > 0) ? 1 : 0, max * 1.15)] },
    },
    axes: [
      { ...axis, size: 28, space: 44, incrs: TIME_STEPS, grid: { show: false }, values: times },
      {
        ...axis,
        size: 64,
        space: 36,
        ...(whole && { incrs: WHOLE_STEPS }),
        grid: { stroke: style.borderTopColor, width: 1 },
        values: (_plot, splits) => splits.map(format),
      },
    ],
    series: [
      {},
      ...colours.map((stroke) => ({
        stroke,
        width: 1.5,
        fill: translucent(stroke, colours.length > 2 ? 0.03 : 0.08),
        points: { show: false, filter: isolated, size: 3, fill: stroke },
      })),
    ],
    hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx)] },
  };
}

/**
 * `times` and the two ends of `span` are seconds since 1970. Each of `series` is { title, values }, and
 * null is a gap. With `whole`, the axis has only whole numbers. The legend has the newest values, or those
 * under the cursor, which the arrow keys also move.
 */
export function Chart({ label, span, times, series, format, whole = false }) {
  const figure = useRef();
  const canvas = useRef();
  const plot = useRef();
  const shown = useRef();
  shown.current = span;
  const [cursor, setCursor] = useState(null);
  const theme = useTheme();
  const data = [times, ...series.map(({ values }) => values)];

  useEffect(() => {
    const settings = { format, whole, span: shown, onCursor: setCursor };
    const own = new uPlot(options(figure.current, settings), data, canvas.current);
    const resizing = new ResizeObserver(([{ contentRect }]) =>
      own.setSize({ width: contentRect.width, height: HEIGHT }),
    );
    resizing.observe(canvas.current);
    plot.current = own;
    return () => {
      resizing.disconnect();
      own.destroy();
    };
  }, [theme, series.length]);
  useEffect(() => plot.current.setData(data), [times]);

  function move(event) {
    const step = { ArrowLeft: -1, ArrowRight: 1, Home: -times.length, End: times.length }[event.key];
    if (!step || event.altKey || !times.length) return;
    event.preventDefault();
    const index = Math.min(times.length - 1, Math.max(0, (cursor ?? times.length) + step));
    plot.current.setCursor({ left: plot.current.valToPos(times[index], "x"), top: 0 });
  }

  const entry = ({ title, values }, index) => html`
    <li><span class="swatch series-${index % COLORS}"></span>${title} <b>${format(values.at(cursor ?? -1))}</b></li>
  `;
  return html`
    <div class="chart" ref=${figure}>
      <ul class="legend">
        ${series.map(entry)}
        ${times[cursor] && html`<li class="legend-time">${moment(times[cursor] * 1000)}</li>`}
      </ul>
      <div class="plot" ref=${canvas} role="img" tabindex="0" aria-label="${label}. The arrow keys move through time."
        onKeyDown=${move} onBlur=${() => plot.current.setCursor({ left: -10, top: -10 })}></div>
    </div>
  `;
}

/** The shape of a series, without axes. */
export function Sparkline({ values }) {
  const top = Math.max(0, ...values.filter(Number.isFinite)) * 1.1 || 1;
  const points = values.flatMap((value, index) =>
    value == null ? [] : [[(100 * index) / Math.max(1, values.length - 1), 29 - (28 * value) / top]],
  );
  return html`
    <svg class="sparkline" viewBox="0 0 100 30" preserveAspectRatio="none" aria-hidden="true">
      ${
        points.length > 1 &&
        html`
          <polygon points="${points[0][0]},30 ${points.join(" ")} ${points.at(-1)[0]},30" />
          <polyline points=${points.join(" ")} />
        `
      }
    </svg>
  `;
}
