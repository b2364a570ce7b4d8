// Charts with axes and marks. The pointer and the arrow keys show single values.

import { h } from "./dom.js";
import { formatDay, wallTime } from "./dates.js";
import { formatClock, formatShortDuration, formatTime, zone } from "./format.js";

const WIDTH = 240,
  HEIGHT = 60;
const OUTCOMES = ["done", "retried", "dead"];
const MARKS = { act: "▲", release: "◆" };
const MARK_PLACES = 24; // across a chart; closer signs would overlap
const TICKS_MAX = 5;
const DAY_S = 86_400;
const TICK_STEPS_S = [1, 5, 15, 30, 60, 120, 300, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200, DAY_S];

const rounded = (value) =>
  value >= 10 || Number.isInteger(value) ? Math.round(value).toLocaleString("en") : value.toFixed(value < 0.1 ? 2 : 1);

/** Round times within a period as [x, label], in the chosen zone. */
function timeTicks(first, last) {
  const leastS = (last - first) / 1000 / TICKS_MAX;
  const stepMs = 1000 * (TICK_STEPS_S.find((step) => step >= leastS) ?? Math.ceil(leastS / DAY_S) * DAY_S);
  const offsetMs = Date.parse(`${wallTime(first, zone)}Z`) - Math.floor(first / 1000) * 1000;
  const ticks = [];
  for (let at = Math.ceil((first + offsetMs) / stepMs) * stepMs - offsetMs; at <= last && last > first; at += stepMs) {
    const time = wallTime(at, zone);
    const isDay = stepMs >= 1000 * DAY_S || time.endsWith("00:00:00");
    const label = isDay
      ? formatDay(time.slice(0, 10), { day: "numeric", month: "short" })
      : time.slice(11, stepMs < 60_000 ? 19 : 16);
    ticks.push([((at - first) / (last - first)) * WIDTH, label]);
  }
  return ticks;
}

const timeAxis = (first, last) => ({
  ticks: timeTicks(first, last),
  range: `${formatTime(first)} to ${formatTime(last)}`,
});

/** One mark of each kind for each stretch of time; it is the earliest, and says how many follow. */
function mergedMarks(marks, first, stretchMs) {
  const byPlace = new Map();
  for (const mark of marks.filter(({ unix_ms: at }) => at >= first).sort((a, b) => a.unix_ms - b.unix_ms)) {
    const place = `${mark.kind} ${Math.floor((mark.unix_ms - first) / stretchMs)}`;
    byPlace.set(place, { ...(byPlace.get(place) ?? mark), count: (byPlace.get(place)?.count ?? 0) + 1 });
  }
  return [...byPlace.values()].map((mark) => ({
    ...mark,
    text: mark.text + (mark.count > 1 ? `, and ${mark.count - 1} more` : ""),
  }));
}

/** Values over time, to scale. `lines` are [name, point => value or null, state for a colour]; a second is dashed.
 *
 * Options: `format` of the values, `marks` with unix_ms, kind and text, and the `summary` beside the title. */
export function timeChart(title, points, lines, { format = rounded, marks = [], summary = undefined } = {}) {
  const first = points[0]?.unix_ms ?? Date.now();
  const last = Math.max(points.at(-1)?.unix_ms ?? first, ...marks.map((mark) => mark.unix_ms));
  const x = (unixMs) => (last > first ? ((unixMs - first) / (last - first)) * WIDTH : WIDTH);
  const most = ceiling(points.flatMap((point) => lines.map(([, valueAt]) => valueAt(point) ?? 0)));
  const text = (value) => (value == null ? "–" : format(value));
  const shown = mergedMarks(marks, first, Math.max(1, (last - first) / Math.min(MARK_PLACES, points.length || 1)));
  const clock = (unixMs) => (last - first < 1_800_000 ? formatTime(unixMs) : formatClock(unixMs, zone));
  const stops = [
    ...points.map((point) => ({
      x: x(point.unix_ms),
      text: () =>
        `${clock(point.unix_ms)}: ${lines.map(([name, valueAt]) => `${text(valueAt(point))} ${name}`.trim()).join(", ")}`,
    })),
    ...shown.map((mark) => ({
      x: x(mark.unix_ms),
      text: () => `${MARKS[mark.kind]} ${formatTime(mark.unix_ms)} ${mark.text}`,
    })),
  ].sort((a, b) => a.x - b.x);
  const paths = lines.map(([, valueAt]) =>
    path(
      points.map((point) => [x(point.unix_ms), valueAt(point)]),
      most,
    ),
  );
  const drawn = [
    shown
      .filter(({ kind }) => kind === "release")
      .map((mark) => h("path", { class: "marker release", d: `M${x(mark.unix_ms)},0V${HEIGHT}` })),
    h("path", { class: "area", "data-state": lines[0][2], d: areaBelow(paths[0]) }),
    paths.map((d, index) => h("path", { class: index ? "line dashed" : "line", "data-state": lines[index][2], d })),
  ];
  const legend = [
    ...(lines.length > 1 ? lines.map(([name], index) => `${index ? "╌╌" : "──"} ${name}`) : []),
    ...Object.entries({ act: "change", release: "release" })
      .filter(([kind]) => shown.some((mark) => mark.kind === kind))
      .map(([kind, name]) => `${MARKS[kind]} ${name}`),
  ];
  const signs = shown.map((mark) => h("text", { x: `${(100 * x(mark.unix_ms)) / WIDTH}%`, y: 9 }, MARKS[mark.kind]));
  return frame(
    title,
    summary ?? text(points.length ? lines[0][1](points.at(-1)) : 0),
    format(most),
    timeAxis(first, last),
    drawn,
    stops,
    legend.join("  "),
    signs,
  );
}

/** How often each duration has occurred; `buckets` have ms and count, each a fifth longer than the one before. */
export function distribution(title, buckets, summary) {
  const most = ceiling(buckets.map((each) => each.count)),
    step = WIDTH / Math.max(buckets.length, 1);
  const stops = buckets.map((each, at) => ({
    x: (at + 0.5) * step,
    text: () => `${rounded(each.count)} took about ${formatShortDuration(each.ms)}`,
  }));
  const labels = buckets.map((each, at) => [(at + 0.5) * step, formatShortDuration(each.ms)]);
  const ticks = labels.filter((_, at) => at % Math.ceil(labels.length / (TICKS_MAX - 1)) === 0);
  return frame(
    title,
    summary,
    rounded(most),
    { ticks, range: `${labels[0]?.[1] ?? 0} to ${labels.at(-1)?.[1] ?? 0}` },
    bars(
      buckets.map((each) => each.count),
      most,
    ),
    stops,
    "logarithmic scale",
  );
}

/** How many jobs have failed between each two times. */
export function countChart(title, times, counts) {
  const most = ceiling(counts),
    step = WIDTH / counts.length;
  const stops = counts.map((count, at) => ({
    x: (at + 0.5) * step,
    text: () => `from ${formatTime(times[at])}: ${rounded(count)}`,
  }));
  return frame(title, "", rounded(most), timeAxis(times[0], times.at(-1)), bars(counts, most), stops, "");
}

/** The attempts of each period as a bar, stacked by outcome. The last period is not over. */
export function outcomeChart(title, periods) {
  const most = ceiling(periods.map((each) => each.done + each.retried + each.dead));
  const step = WIDTH / periods.length;
  const clock = (period) => formatClock(period.unix_ms, zone);
  const stack = (period, at) => {
    let y = HEIGHT;
    const parts = OUTCOMES.filter((outcome) => period[outcome]).map((outcome) => {
      const height = Math.max(1, (period[outcome] / most) * HEIGHT);
      y -= height;
      return h("rect", { "data-state": outcome, x: (at + 0.2) * step, y, width: step * 0.6, height });
    });
    return h("g", { class: at === periods.length - 1 && "unfinished" }, parts);
  };
  const stops = periods.map((period, at) => ({
    x: (at + 0.5) * step,
    text: () =>
      `from ${clock(period)}: ${OUTCOMES.map((outcome) => `${rounded(period[outcome])} ${outcome}`).join(", ")}`,
  }));
  const totals = OUTCOMES.map((outcome) =>
    h(
      "span",
      { class: "dot", "data-state": outcome },
      `${rounded(periods.reduce((sum, each) => sum + each[outcome], 0))} ${outcome}`,
    ),
  );
  const [first, second] = periods.map((period) => period.unix_ms);
  const axis = timeAxis(first, first + periods.length * (second - first));
  return frame(title, totals, rounded(most), axis, periods.map(stack), stops, "");
}

function bars(counts, most) {
  const step = WIDTH / counts.length,
    width = Math.min(step * 0.8, 24);
  return counts.map((count, at) => {
    const height = count ? Math.max(1, (count / most) * HEIGHT) : 0;
    return h("rect", { x: (at + 0.5) * step - width / 2, y: HEIGHT - height, width, height });
  });
}

/** A line through the values, interrupted where there is none; a lone value is a dot. */
function path(values, most) {
  return values
    .map(([x, value], at) => {
      if (value == null) return "";
      const point = `${x.toFixed(2)},${(HEIGHT - (value / most) * HEIGHT).toFixed(1)}`;
      return values[at - 1]?.[1] != null ? `L${point}` : values[at + 1]?.[1] == null ? `M${point}h-2` : `M${point}`;
    })
    .join("");
}

/** Each piece of a line, closed along the axis. */
const areaBelow = (line) => line.replace(/M([\d.]+)[^M]*/g, (piece, left) => `${piece}V${HEIGHT}H${left}Z`);

/** The top of the axis: a round number. */
function ceiling(values) {
  const most = Math.max(0, ...values) || 1,
    power = 10 ** Math.floor(Math.log10(most));
  return [1, 2, 3, 4, 5, 6, 8, 10].map((each) => each * power).find((each) => each >= most);
}

function frame(title, summary, top, { ticks, range }, drawn, stops, legend, signs = []) {
  // While a value is shown, the figure is `busy`, so that updates leave it as it is.
  const show = (plot, at) => {
    const figure = plot.closest("figure"),
      stop = stops[at];
    figure.busy = Boolean(stop);
    plot.at = at;
    plot.querySelector(".cursor").setAttribute("d", stop ? `M${stop.x},0V${HEIGHT}` : "");
    figure.querySelector(".readout").textContent = stop ? stop.text() : legend;
  };
  const point = ({ currentTarget: plot, clientX }) => {
    const box = plot.getBoundingClientRect(),
      x = ((clientX - box.left) / box.width) * WIDTH;
    show(
      plot,
      stops.reduce((best, each, at) => (Math.abs(each.x - x) <= Math.abs(stops[best].x - x) ? at : best), 0),
    );
  };
  const step = (event) => {
    const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key],
      plot = event.currentTarget;
    if (!by) return;
    event.preventDefault();
    show(plot, Math.max(0, Math.min(stops.length - 1, plot.at == null ? stops.length - 1 : plot.at + by)));
  };
  const leave = (event) => show(event.currentTarget, null);
  return h(
    "figure",
    { class: "chart" },
    h("figcaption", null, title, h("strong", null, summary)),
    h("div", { class: "axis", "aria-hidden": "true" }, h("span", null, top), h("span", null, "0")),
    h(
      "div",
      {
        class: "plot",
        tabindex: 0,
        role: "img",
        "aria-label": `${title}, from ${range}; use the arrow keys to read the values`,
        onpointermove: point,
        onpointerleave: leave,
        onkeydown: step,
        onblur: leave,
      },
      h(
        "svg",
        { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none" },
        h("path", { class: "grid", d: [0, HEIGHT / 2, HEIGHT].map((y) => `M0,${y}H${WIDTH}`).join("") }),
        h("path", { class: "grid", d: ticks.map(([x]) => `M${x},0V${HEIGHT + 2}`).join("") }),
        drawn,
        h("path", { class: "cursor", d: "" }),
      ),
      h("svg", { class: "signs" }, signs),
    ),
    h(
      "p",
      { class: "ends", "aria-hidden": "true" },
      ticks.map(([x, label]) => h("span", { style: { "--at": x / WIDTH } }, label)),
    ),
    h("p", { class: "readout" }, legend),
  );
}
