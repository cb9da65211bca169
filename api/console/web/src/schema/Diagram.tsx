// A schema as a diagram: a box for each type, and arrows to the types that its relations accept.

import { graphlib, layout } from "@dagrejs/dagre";
import { Network, ZoomIn, ZoomOut } from "lucide-react";
import { useLayoutEffect, useMemo, useRef, useState } from "react";
import type { ObjectType } from "../gen/pemba/v1/schema_service_pb";
import { colourOf } from "../tuples/parts";
import { Button } from "../ui/Button";
import { Select } from "../ui/fields";
import { Empty } from "../ui/states";
import { shorten } from "../ui/text";

// The limit on types in a diagram. With more, the layout is slow and the result is unreadable.
const maxTypes = 30;
// With more types than this, only the selected type shows its relations.
const maxDetailed = 7;
const maxRows = 10;
// The number of steps by which the user can zoom in.
const maxZoom = 6;
// The width of a letter, the height of a row, the height of a box's heading and the margin of the diagram, in pixels.
const [letter, row, head, margin] = [7.3, 19, 30, 12];

const targetsOf = (type: ObjectType) => type.relations.flatMap((r) => r.subjectKinds.map((k) => k.type));

export function Diagram({ types }: { types: ObjectType[] }) {
  const [chosen, choose] = useState("*");
  const [zoom, setZoom] = useState(0);
  const focus = types.find((t) => t.name === chosen) ?? (types.length > maxTypes ? types.at(-1) : undefined);
  const near = focus
    ? [focus, ...types.filter((t) => t !== focus && (targetsOf(focus).includes(t.name) || targetsOf(t).includes(focus.name)))]
    : types;
  const { nodes, edges, left, top, width, height } = useMemo(
    () => arrange(near.slice(0, maxTypes), (t) => (focus ? t === focus : types.length <= maxDetailed), focus),
    [types, focus],
  );
  // The whole diagram fits into its pane until the user zooms in.
  const fitted = `min(100cqw, ${(100 * width) / height}cqh, ${1.1 * width}px)`;
  useLayoutEffect(() => setZoom(0), [focus?.name, types.length]);
  const canvas = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    const { x, y } = focus ? nodes[0] : { x: left + width / 2, y: top };
    const e = canvas.current;
    e?.scrollTo(((x - left) / width) * e.scrollWidth - e.clientWidth / 2, ((y - top) / height) * e.scrollHeight - e.clientHeight / 2);
  }, [width, zoom, focus?.name]);
  let legend = focus || types.length <= maxDetailed ? "○\u00a0relation  ●\u00a0permission" : "Choose a type to see its relations.";
  if (near.length > maxTypes) legend = `${maxTypes} of ${near.length} related types`;
  if (!types.length) return <Empty icon={Network} title="The diagram appears when the schema is valid." />;
  const options = [...(types.length > maxTypes ? [] : [{ value: "*", label: "All types" }]), ...types.map((t) => ({ value: t.name }))];
  return (
    <div className="diagram">
      <div className="row">
        <Select label="Type to show with its neighbours" hideLabel options={options} value={focus?.name ?? "*"} onChange={choose} />
        <p className="muted">{legend}</p>
        <Button variant="quiet" icon={ZoomOut} aria-label="Zoom out" isDisabled={zoom === 0} onPress={() => setZoom(zoom - 1)} />
        <Button variant="quiet" icon={ZoomIn} aria-label="Zoom in" isDisabled={zoom === maxZoom} onPress={() => setZoom(zoom + 1)} />
      </div>
      <div
        ref={canvas}
        className="canvas"
        tabIndex={0}
        role="img"
        aria-label={`Diagram of the schema. ${edges.map((e) => `${e.from} has ${e.lines.join(", ")}: ${e.to}.`).join(" ")}`}
      >
        <svg viewBox={`${left} ${top} ${width} ${height}`} style={{ width: `calc(${1.4 ** zoom} * ${fitted})` }}>
          <marker id="head" viewBox="0 0 8 8" refX="7" refY="4" markerWidth="7" markerHeight="7" orient="auto">
            <path d="M0 0 8 4 0 8z" />
          </marker>
          {edges.map((e, i) => (
            <g key={i} className={`edge ${colourOf(types, e.from)}`}>
              <path d={curve(e.points)} markerEnd="url(#head)" />
              {e.isLabelled &&
                e.lines.map((line, n) => (
                  <text key={n} x={e.x} y={e.y + (n - e.lines.length / 2) * 14 + 11}>
                    {line}
                  </text>
                ))}
            </g>
          ))}
          {nodes.map(({ type, rows, x, y, width, height }) => (
            <g
              key={type.name}
              className={`node ${colourOf(types, type.name)}`}
              onClick={() => choose(type === focus ? "*" : type.name)}
              transform={`translate(${x - width / 2} ${y - height / 2})`}
            >
              <rect width={width} height={height} rx={8} />
              <rect className="node-head" x={1} y={1} width={width - 2} height={head - 2} rx={7} />
              <text className="node-name" x={12} y={19.5}>
                {shorten(type.name, 28)}
              </text>
              {type.relations.slice(0, rows).map((r, i) => (
                <g key={r.name} transform={`translate(14 ${head + 13 + i * row})`}>
                  <title>{r.expression || r.subjects.join(" | ")}</title>
                  <circle r={3} className={r.permission ? "filled" : undefined} />
                  <text x={10} y={4}>
                    {i === maxRows - 1 && type.relations.length > maxRows ? `${type.relations.length - i} more` : shorten(r.name, 28)}
                  </text>
                </g>
              ))}
            </g>
          ))}
        </svg>
      </div>
    </div>
  );
}

const widthOf = (texts: string[]) => Math.max(...texts.map((t) => Math.min(t.length, 28))) * letter;

/** Returns the names of the relations of from that accept subjects of the type to, as a few lines of text. */
function linesOf(from: ObjectType, to: ObjectType) {
  const names = from.relations.filter((r) => r.subjectKinds.some((k) => k.type === to.name)).map((r) => shorten(r.name, 28));
  return names.length > 3 ? [...names.slice(0, 2), `${names.length - 2} more`] : names;
}

/** Computes the layout of the diagram. If focus is given, only the arrows of that type are included. */
function arrange(types: ObjectType[], isDetailed: (type: ObjectType) => boolean, focus?: ObjectType) {
  type Box = Point & { width: number; height: number };
  const graph = new graphlib.Graph().setGraph({ nodesep: 24, edgesep: 14, ranksep: 36 });
  const boxes = types.map((type, i) => {
    const rows = isDetailed(type) ? Math.min(type.relations.length, maxRows) : 0;
    const width = Math.max(widthOf([type.name, ...type.relations.slice(0, rows).map((r) => r.name)]) + (rows ? 38 : 24), 72);
    // dagre leaves room for a loop, but its points do not touch the box.
    const loop = linesOf(type, type);
    const room = loop.length && (rows && widthOf(loop)) + 26;
    graph.setNode(`n${i}`, { width, height: head + rows * row + (rows && 8) });
    if (room) graph.setEdge(`n${i}`, `n${i}`, { width: room, height: 1 });
    return { type, rows, loop, room };
  });
  const links = types.flatMap((from, i) =>
    types.flatMap((to, j) => {
      const lines = i === j || (focus && from !== focus && to !== focus) ? [] : linesOf(from, to);
      const isLabelled = isDetailed(from) || isDetailed(to);
      if (!lines.length) return [];
      graph.setEdge(`n${i}`, `n${j}`, isLabelled ? { width: widthOf(lines), height: lines.length * 14, labelpos: "c" } : {});
      return { from: from.name, to: to.name, lines, isLabelled, ends: { v: `n${i}`, w: `n${j}` } };
    }),
  );
  layout(graph);
  const nodes = boxes.map((box, i) => ({ ...box, ...(graph.node(`n${i}`) as Box) }));
  const loops = nodes
    .filter((n) => n.room)
    .map(({ type, loop, room, ...box }) => {
      const [x, y] = [box.x + box.width / 2, box.y - box.height / 2 + 15];
      const points = [0, 20, 20, 0].map((dx, i) => ({ x: x + dx, y: y + (i < 2 ? 11 : -11) }));
      return { from: type.name, to: type.name, lines: loop, isLabelled: isDetailed(type), points, x: x + room / 2 + 11, y };
    });
  const edges = [...links.map((link) => ({ ...link, ...(graph.edge(link.ends) as Point & { points: Point[] }) })), ...loops];
  // The size that dagre reports leaves out loops and the bends of arrows.
  const labels = edges.filter((e) => e.isLabelled).map((e) => ({ x: e.x, y: e.y, width: widthOf(e.lines), height: e.lines.length * 14 }));
  const corners = [...nodes, ...labels].flatMap((b) => [-0.5, 0.5].map((side) => ({ x: b.x + side * b.width, y: b.y + side * b.height })));
  const points = [...corners, ...edges.flatMap((e) => e.points)];
  const [xs, ys] = [points.map((p) => p.x), points.map((p) => p.y)];
  const [left, top] = [Math.min(...xs) - margin, Math.min(...ys) - margin];
  return { nodes, edges, left, top, width: Math.max(...xs) + margin - left, height: Math.max(...ys) + margin - top };
}

type Point = { x: number; y: number };

/** Returns a path that rounds the corners between points. */
function curve([first, ...points]: Point[]) {
  const bends = points.slice(0, -1).map((p, i) => `Q${p.x} ${p.y} ${(p.x + points[i + 1].x) / 2} ${(p.y + points[i + 1].y) / 2}`);
  return `M${first.x} ${first.y}${bends.join("")}L${points.at(-1)!.x} ${points.at(-1)!.y}`;
}
