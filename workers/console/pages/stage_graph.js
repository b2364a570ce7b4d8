// The stages of a pipeline from left to right, each after those that it needs.

import { h } from "./dom.js";

const BOX = { width: 164, height: 56 };
const GAP = { x: 44, y: 14 };

/** Draw stages of {name, needs, state, note, path, isSelected} as links. */
export function stageGraph(stages) {
  const { boxes, edges, width, height } = layOut(stages);
  const pixels = (sizes) => Object.fromEntries(Object.entries(sizes).map(([name, size]) => [name, `${size}px`]));
  const box = ({ stage, x, y }) =>
    h(
      "a",
      {
        href: stage.path,
        title: stage.name,
        "data-state": stage.state,
        "aria-current": stage.isSelected && "true",
        style: pixels({ left: x, top: y - BOX.height / 2, ...BOX }),
      },
      h("strong", { class: "dot" }, stage.name),
      h("small", null, stage.note),
    );
  const edge = (nodes) =>
    h("path", { d: pathThrough(nodes), class: nodes.some((each) => each.stage?.isSelected) && "selected" });
  return h(
    "div",
    { class: "card graph", role: "group", "aria-label": "Graph of the stages" },
    h(
      "div",
      { style: pixels({ width, height }) },
      h("svg", { width, height, "aria-hidden": "true" }, edges.map(edge)),
      boxes.map(box),
    ),
  );
}

/** An edge that passes a column gets a place of its own there, so it crosses no box. */
function layOut(stages) {
  const boxes = new Map(stages.map((stage) => [stage.name, { stage, height: BOX.height, before: [], lanes: [] }]));
  const sourcesOf = (box) => box.stage.needs.flatMap((name) => boxes.get(name) ?? []);
  const depthOf = (box) => (box.depth ??= Math.max(-1, ...sourcesOf(box).map(depthOf)) + 1);
  const edges = [...boxes.values()].flatMap((box) =>
    sourcesOf(box).map((source) => {
      const nodes = [source];
      for (let depth = depthOf(source) + 1; depth < depthOf(box); depth++) {
        source.lanes[depth] ??= { depth, height: 0, before: [nodes.at(-1)] };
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
  for (const node of columns.flat()) Object.assign(node, { x: node.depth * (BOX.width + GAP.x), y: node.y - top });
  const height = Math.max(...columns.flat().map((node) => node.y + node.height / 2)) + GAP.y / 2;
  return { boxes: [...boxes.values()], edges, width: columns.length * (BOX.width + GAP.x) - GAP.x, height };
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
  const steps = nodes.slice(1).map(({ x, y, stage }, at) => {
    const middle = x - GAP.x / 2;
    return `C${middle},${nodes[at].y} ${middle},${y} ${x},${y}${stage ? "" : `h${BOX.width}`}`;
  });
  return `M${nodes[0].x + BOX.width},${nodes[0].y}${steps.join("")}`;
}
