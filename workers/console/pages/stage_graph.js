// The stages of a pipeline from left to right, each after those that it needs.

import { h } from "./dom.js";

const HEIGHT = 56; // of a box, with one line for its name
const LINE = 18;
const CHAR = 7.6; // the width of a character, at most
const WIDTHS = { least: 164, most: 340 };
const GAP = { x: 44, y: 14 };
const LARGE = 12; // a graph with more stages has tools and groups
const GROUP_MIN = 4;
const ZOOM_STEP = 1.25;

let view = { search: "", zoom: 1, opened: new Set(), centred: "" };

/** Forget search, zoom and opened groups. */
export function resetGraph() {
  view = { search: "", zoom: 1, opened: new Set(), centred: "" };
}

/** Draw stages of {name, needs, state, note, path, isSelected} as links, scrolled to the selected one. */
export function stageGraph(stages, draw) {
  const search = view.search.trim().toLowerCase();
  const isFound = (stage) => search !== "" && stage.name.toLowerCase().includes(search);
  const isLarge = stages.length > LARGE;
  const shown = isLarge ? grouped(stages, (stage) => stage.isSelected || isFound(stage)) : stages;
  const { boxes, edges, width, height } = layOut(shown);
  const pixels = (sizes) => Object.fromEntries(Object.entries(sizes).map(([name, size]) => [name, `${size}px`]));
  const open = (group) => () => {
    view.opened.add(group.name);
    draw();
  };
  const box = ({ stage, x, y, width, height }) =>
    h(
      stage.members ? "button" : "a",
      {
        href: stage.path,
        onclick: stage.members && open(stage),
        title: stage.members?.join("\n") ?? stage.name,
        class: search && !isFound(stage) ? "box faint" : "box",
        "data-key": stage.name,
        "data-state": stage.state,
        "aria-current": stage.isSelected && "true",
        style: pixels({ left: x, top: y - height / 2, width, height }),
      },
      h("strong", { class: "dot" }, stage.label ?? stage.name),
      h("small", null, stage.note),
    );
  const edge = (nodes) =>
    h("path", { d: pathThrough(nodes), class: nodes.some((each) => each.stage?.isSelected) && "selected" });
  const aim = boxes.find(({ stage }) => isFound(stage)) ?? boxes.find(({ stage }) => stage.isSelected);
  if (aim) queueMicrotask(() => centre(aim)); // once it is on the page
  return [
    isLarge && tools(stages.filter(isFound).length, stages.length, { width, height }, draw),
    h(
      "div",
      { class: "card graph", role: "group", "aria-label": "Graph of the stages", "data-key": "graph" },
      h(
        "div",
        { style: { ...pixels({ width, height }), zoom: view.zoom } },
        h("svg", { width, height, "aria-hidden": "true" }, edges.map(edge)),
        boxes.map(box),
      ),
    ),
  ];
}

/** Scroll to a box, once: afterwards the person decides what is in view. */
function centre({ stage, x, y, width }) {
  const [graph, { zoom }] = [document.querySelector(".graph"), view];
  if (!graph || view.centred === `${stage.name} ${zoom}`) return;
  view.centred = `${stage.name} ${zoom}`;
  graph.scrollTo((x + width / 2) * zoom - graph.clientWidth / 2, y * zoom - graph.clientHeight / 2);
}

function tools(found, all, size, draw) {
  const zoomButton = (label, zoomOf) =>
    h(
      "button",
      {
        type: "button",
        onclick: () => {
          view.zoom = Math.min(1.5, Math.max(0.1, zoomOf()));
          draw();
        },
      },
      label,
    );
  const whole = () => {
    const graph = document.querySelector(".graph");
    const room = Number.parseFloat(getComputedStyle(graph).maxHeight);
    return Math.min(1, (graph.clientWidth - 40) / size.width, (room - 32) / size.height);
  };
  const oninput = ({ target }) => {
    view.search = target.value;
    draw();
  };
  return h(
    "div",
    { class: "acts graph-tools", "data-key": "graph tools" },
    h("input", {
      type: "search",
      name: "stage",
      value: view.search,
      placeholder: "Find a stage",
      "aria-label": "Find a stage",
      oninput,
    }),
    h("small", { role: "status" }, view.search.trim() ? `${found} of ${all} stages` : `${all} stages`),
    zoomButton("Zoom out", () => view.zoom / ZOOM_STEP),
    zoomButton("Zoom in", () => view.zoom * ZOOM_STEP),
    zoomButton("Show all", whole),
    zoomButton("Full size", () => 1),
  );
}

/** Let stages share a box if they have the same neighbours and state, and need no attention. */
function grouped(stages, isWanted) {
  const next = (stage) => stages.filter((each) => each.needs.includes(stage.name)).map((each) => each.name);
  const alike = new Map();
  for (const stage of stages.filter((each) => !isWanted(each) && !["failed", "gate"].includes(each.state))) {
    const key = JSON.stringify([stage.state, stage.needs.toSorted(), next(stage)]);
    alike.set(key, [...(alike.get(key) ?? []), stage]);
  }
  const groupOf = new Map();
  for (const [name, members] of alike) {
    if (members.length < GROUP_MIN || view.opened.has(name)) continue;
    const [{ state, needs, name: first }] = members;
    const label = `${first} and ${members.length - 1} more`;
    const group = {
      name,
      label,
      state,
      needs,
      note: `${state}; click to list these stages`,
      members: members.map((each) => each.name),
    };
    for (const each of members) groupOf.set(each.name, group);
  }
  const needsOf = (stage) => [...new Set(stage.needs.map((name) => groupOf.get(name)?.name ?? name))];
  return [...new Set(stages.map((each) => groupOf.get(each.name) ?? each))].map((each) => ({
    ...each,
    needs: needsOf(each),
  }));
}

/** A box that has room for the whole name; a wide character counts twice. */
function sizeOf({ name, label = name }) {
  const text = [...label].reduce((sum, each) => sum + (each > "\u2e7f" ? 2 : 1), 2) * CHAR;
  const width = Math.min(WIDTHS.most, Math.max(WIDTHS.least, Math.ceil(text) + 26));
  return { width, height: HEIGHT + LINE * (Math.ceil(text / (width - 26)) - 1) };
}

/** An edge that passes a column gets a place of its own there, so it crosses no box. */
function layOut(stages) {
  const boxes = new Map(stages.map((stage) => [stage.name, { stage, ...sizeOf(stage), before: [], lanes: [] }]));
  const sourcesOf = (box) => box.stage.needs.flatMap((name) => boxes.get(name) ?? []);
  const depthOf = (box) => (box.depth ??= Math.max(-1, ...sourcesOf(box).map(depthOf)) + 1);
  const edges = [...boxes.values()].flatMap((box) =>
    sourcesOf(box).map((source) => {
      const nodes = [source];
      for (let depth = depthOf(source) + 1; depth < depthOf(box); depth++) {
        source.lanes[depth] ??= { depth, width: 0, height: 0, before: [nodes.at(-1)] };
        nodes.push(source.lanes[depth]);
      }
      box.before.push(nodes.at(-1));
      return [...nodes, box];
    }),
  );
  const columns = [];
  for (const node of new Set([...boxes.values(), ...edges.flat()])) {
    columns[depthOf(node)] ??= [];
    columns[node.depth].push(node);
  }
  for (const column of columns) stack(column);
  const top = Math.min(...columns.map(([first]) => first.y - first.height / 2)) - GAP.y / 2;
  let x = 0;
  for (const column of columns) {
    const width = Math.max(...column.map((node) => node.width));
    for (const node of column) Object.assign(node, { x, y: node.y - top, width });
    x += width + GAP.x;
  }
  const height = Math.max(...columns.flat().map((node) => node.y + node.height / 2)) + GAP.y / 2;
  return { boxes: [...boxes.values()], edges, width: x - GAP.x, height };
}

/** Place the nodes of a column as near to the height of their sources as they fit, which avoids crossings. */
function stack(column) {
  const wanted = (node) => node.before.reduce((sum, each) => sum + each.y / node.before.length, 0);
  let [free, excess] = [-Infinity, 0];
  for (const node of column.sort((a, b) => wanted(a) - wanted(b))) {
    node.y = Math.max(wanted(node), free + node.height / 2);
    free = node.y + node.height / 2 + GAP.y;
    excess += node.y - wanted(node);
  }
  for (const node of column) node.y -= excess / column.length;
}

function pathThrough(nodes) {
  const steps = nodes.slice(1).map(({ x, y, width, stage }, at) => {
    const middle = x - GAP.x / 2;
    return `C${middle},${nodes[at].y} ${middle},${y} ${x},${y}${stage ? "" : `h${width}`}`;
  });
  return `M${nodes[0].x + nodes[0].width},${nodes[0].y}${steps.join("")}`;
}
