// The parts of the graph that fail or are behind, without the healthy ones.
//
// In a graph of hundreds of tables, a failing one can be anywhere, and one slow view makes all views after it late too.
// So each first cause gets a small graph of its own: its inputs, itself, and the readers that it delays. These have at
// most three columns and two rows, so that they fit on the first screen.

import { useLayoutEffect, useRef } from "preact/hooks";
import type { Graph } from "../../api/types";
import { count } from "../../format";
import { Card } from "../../ui/layout";
import { FlowGraph } from "./graph";

type Node = Graph["nodes"][number];

const CAUSES_MAX = 3;
const NEIGHBORS_MAX = 2;
/** From bad to worst. `stopped` is absent, because a user has usually paused such a reader or ended its consumers. */
const PROBLEMS = ["behind", "stalled", "at_risk", "lost"];

export function ProblemGraphs({ graph }: { graph: Graph }) {
  const causes = firstCauses(graph);
  const shown = causes.slice(0, CAUSES_MAX);
  const excerpts = shown.map((cause) => excerpt(graph, cause));

  // A narrow window has no room for the inputs beside the cause.
  const container = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    for (const drawn of container.current?.querySelectorAll(".graph") ?? []) {
      const cause = drawn.querySelector<HTMLElement>(".cause")!;
      drawn.scrollLeft = cause.offsetLeft + cause.offsetWidth / 2 - drawn.clientWidth / 2;
    }
  }, [shown.map((cause) => cause.id).join()]);
  if (!causes.length) return null;

  const drawnIds = new Set(excerpts.flatMap(({ nodes }) => nodes.map((node) => node.id)));
  const others = graph.nodes.length + graph.omitted - drawnIds.size;
  const hasMore = graph.nodes.some((node) => severity(node) > 0 && !drawnIds.has(node.id));

  return (
    <Card
      title="Failing or behind"
      actions={
        <>
          {others > 0 && <small>Other parts that are not drawn here: {count(others)}</small>}
          {hasMore && <a href="#/distances">More of them have problems</a>}
        </>
      }
    >
      <div class="problems" ref={container}>
        {shown.map((cause, index) => (
          <FlowGraph key={cause.id} graph={excerpts[index]!} cause={cause.id} />
        ))}
      </div>
    </Card>
  );
}

export function hasProblems(graph: Graph): boolean {
  return graph.nodes.some((node) => severity(node) > 0);
}

/** The nodes with a problem whose inputs are in a better state, worst first. */
function firstCauses(graph: Graph): Node[] {
  const isCause = (node: Node) => inputsOf(graph, node).every((input) => severity(input) < severity(node));
  return graph.nodes.filter((node) => severity(node) > 0 && isCause(node)).sort(worstFirst);
}

function excerpt(graph: Graph, cause: Node): Graph {
  const worst = (nodes: Node[]) => nodes.toSorted(worstFirst).slice(0, NEIGHBORS_MAX);
  const nodes = [cause, ...worst(inputsOf(graph, cause)), ...worst(readersOf(graph, cause))];
  const has = (id: string) => nodes.some((node) => node.id === id);
  const edges = graph.edges.filter(({ from, to }) => (to === cause.id && has(from)) || (from === cause.id && has(to)));
  return { nodes: [...new Set(nodes)], edges, omitted: 0 };
}

function inputsOf({ nodes, edges }: Graph, { id }: Node): Node[] {
  const ids = edges.filter((edge) => edge.to === id).map((edge) => edge.from);
  return nodes.filter((node) => ids.includes(node.id));
}

function readersOf({ nodes, edges }: Graph, { id }: Node): Node[] {
  const ids = edges.filter((edge) => edge.from === id).map((edge) => edge.to);
  return nodes.filter((node) => ids.includes(node.id));
}

function worstFirst(a: Node, b: Node): number {
  return severity(b) - severity(a) || a.id.localeCompare(b.id);
}

function severity({ status }: Node): number {
  return PROBLEMS.indexOf(status ?? "") + 1;
}
