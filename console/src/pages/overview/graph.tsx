// Draws sources, topics and their readers from left to right.
// The layout depends only on which nodes and edges exist, so nothing moves when a rate or a status changes.

import dagre from "@dagrejs/dagre";
import {
  ArrowRightFromLine,
  ArrowRightToLine,
  Eye,
  Inbox,
  Layers,
  type LucideIcon,
  Table2,
  Users,
} from "lucide-preact";
import { useMemo } from "preact/hooks";
import type { Graph } from "../../api/types";
import { compact, duration, rate, words } from "../../format";
import { statusText, toneOf } from "../../ui/status";
import { linkTo } from "../distances/readers";

type Point = { x: number; y: number };

const NODE = { width: 180, height: 44 };
const LABEL = { width: 56, height: 32 };
const ICONS: Record<string, LucideIcon> = {
  source: ArrowRightToLine,
  topic: Layers,
  table: Table2,
  view: Eye,
  sink: ArrowRightFromLine,
  subscription: Inbox,
};

/** `cause` is the id of a node to emphasize. */
export function FlowGraph({ graph, cause }: { graph: Graph; cause?: string }) {
  const nodes = graph.nodes.toSorted((a, b) => a.id.localeCompare(b.id));
  const edges = graph.edges.toSorted((a, b) => a.from.localeCompare(b.from) || a.to.localeCompare(b.to));
  const structure = JSON.stringify([nodes.map((node) => node.id), edges.map((edge) => [edge.from, edge.to])]);
  const layouts = useMemo(() => arrange(nodes, edges), [structure]);

  return (
    <div class="graph">
      {layouts.map((layout) => (
        <div key={layout.nodes()[0]}>
          <svg width={layout.graph().width} height={layout.graph().height}>
            {edges
              .filter((edge) => layout.hasNode(edge.from))
              .map((edge) => (
                <Edge
                  key={`${edge.from} ${edge.to}`}
                  edge={edge}
                  from={layout.node(edge.from)}
                  to={layout.node(edge.to)}
                  route={layout.edge(edge.from, edge.to)}
                />
              ))}
          </svg>
          {nodes.map(
            (node) =>
              layout.hasNode(node.id) && (
                <Node key={node.id} node={node} at={layout.node(node.id)} isCause={node.id === cause} />
              ),
          )}
        </div>
      ))}
    </div>
  );
}

/** Each connected part has its own layout, so that unrelated edges never cross. The largest one is first. */
function arrange(nodes: Graph["nodes"], edges: Graph["edges"]) {
  const whole = new dagre.graphlib.Graph();
  nodes.forEach((node) => whole.setNode(node.id, { ...NODE }));
  edges.forEach((edge) => whole.setEdge(edge.from, edge.to, { ...LABEL, labelpos: "c" }));

  const parts = dagre.graphlib.alg.components(whole).sort((a, b) => b.length - a.length);
  return parts.map((ids) => {
    const layout = whole.filterNodes((id) => ids.includes(id));
    layout.setGraph({ rankdir: "LR", nodesep: 10, edgesep: 10, ranksep: 72 });
    dagre.layout(layout);
    return layout;
  });
}

function Node({ node, at, isCause }: { node: Graph["nodes"][number]; at: Point; isCause: boolean }) {
  const Icon = ICONS[node.kind] ?? Users;
  const style = {
    left: `${at.x - NODE.width / 2}px`,
    top: `${at.y - NODE.height / 2}px`,
    width: `${NODE.width}px`,
    height: `${NODE.height}px`,
  };

  return (
    <a
      class={`node ${alarm(node.status)} ${isCause ? "cause" : ""}`}
      style={style}
      href={linkTo(node.kind, node.name)}
      title={node.name}
    >
      <Icon size={15} />
      <span class="grow">
        <strong>{node.name}</strong>
        <small>
          {words(node.kind)} · {node.status ? statusText(node.status) : rate(node.rate)}
        </small>
      </span>
    </a>
  );
}

function Edge({
  edge,
  from,
  to,
  route,
}: {
  edge: Graph["edges"][number];
  from: Point;
  to: Point;
  route: Point & { points: Point[] };
}) {
  // The line is level at each point of its route, so that the label is parallel to it.
  const side = Math.sign(to.x - from.x) / 2;
  const levels = route.points.slice(1, -1).flatMap(({ x, y }) => [
    { x: x - side * LABEL.width, y },
    { x: x + side * LABEL.width, y },
  ]);
  const line = curve([
    { x: from.x + side * NODE.width, y: from.y },
    ...levels,
    { x: to.x - side * NODE.width, y: to.y },
  ]);
  const lag = edge.lag_records == null ? duration(edge.lag_seconds) : compact(edge.lag_records);

  return (
    <g class={`edge ${alarm(edge.status)}`}>
      <title>
        From {edge.from} to {edge.to}
      </title>
      <path d={line} />
      {Boolean(edge.rate) && <path class="flow" d={line} />}
      <text x={route.x} y={route.y - 7}>
        {rate(edge.rate)}
      </text>
      {(edge.lag_records ?? edge.lag_seconds) != null && (
        <text x={route.x} y={route.y + 15}>
          lag {lag}
        </text>
      )}
    </g>
  );
}

function curve(points: Point[]): string {
  const parts = points.map(({ x, y }, index) => {
    const previous = points[index - 1];
    if (!previous) return `M${x},${y}`;

    const middle = (previous.x + x) / 2;
    return `C${middle},${previous.y} ${middle},${y} ${x},${y}`;
  });
  return parts.join(" ");
}

/** Only problems have a color. */
function alarm(status?: string | null): string {
  const tone = toneOf(status ?? "");
  return tone === "bad" || tone === "warning" ? tone : "";
}
