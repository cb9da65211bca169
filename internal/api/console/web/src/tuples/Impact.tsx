import { Link } from "react-router";
import { useSession } from "../api/session";
import type { AccessChange, PermissionImpact } from "../gen/pemba/v1/permission_pb";
import { Badge, type Tone } from "../ui/layout";
import { Alert } from "../ui/states";
import { Name, number, visible } from "../ui/text";
import { nameOf } from "./names";
import { decisions, Id } from "./parts";

/** Shows who gains and loses access. It shows totals, or says that nothing changes, only if the comparison is complete. */
export function Impact({ permissions, complete }: { permissions: PermissionImpact[]; complete: boolean }) {
  const changed = permissions.filter((p) => !p.complete || p.gainedCount || p.lostCount || p.uncertainCount);
  return (
    <div className="impact">
      {!complete && (
        <Alert tone="warn">
          <b>Inconclusive.</b> The comparison was cut short, so any number of subjects may gain or lose access.
        </Alert>
      )}
      {complete && !changed.length && <Alert tone="good">Nobody gains or loses access now.</Alert>}
      {changed.map((p) => (
        <Permission key={`${p.type}#${p.permission}`} impact={p} isOpen={changed.length === 1} />
      ))}
    </div>
  );
}

function Permission({ impact: p, isOpen }: { impact: PermissionImpact; isOpen: boolean }) {
  const all: [Tone, string, bigint, AccessChange[]][] = [
    ["bad", "lost", p.lostCount, p.lost],
    ["good", "gained", p.gainedCount, p.gained],
    ["warn", "uncertain", p.uncertainCount, p.uncertain],
  ];
  const parts = all.filter(([, , , examples]) => examples.length);
  const examples = parts.flatMap(([, , , examples]) => examples);
  const total = p.lostCount + p.gainedCount + p.uncertainCount;
  return (
    <details open={isOpen}>
      <summary>
        <Name>{`${p.type}#${p.permission}`}</Name>
        {parts.map(([tone, word, n]) => (
          <Badge key={word} tone={tone}>
            {p.complete ? number(n) : "some"} {word}
          </Badge>
        ))}
        {!p.complete && <Badge tone="warn">not fully compared</Badge>}
        {p.complete && <span className="muted">{visible(p.text)}</span>}
      </summary>
      <ul>
        {examples.map((change, i) => (
          <Example key={i} change={change} permission={p.permission} />
        ))}
      </ul>
      {total > examples.length && <p className="muted">These are examples of {number(total)} pairs of a subject and an object.</p>}
      {!examples.length && <p className="muted">The comparison ended before it found an example.</p>}
    </details>
  );
}

function Example({ change: { subject, object, before, after }, permission }: { change: AccessChange; permission: string }) {
  const { href } = useSession();
  const text = `${decisions[before].word} → ${decisions[after].word}`.toLowerCase();
  return (
    <li>
      <span>
        <Id of={subject!} /> <span className="muted">on</span> <Id of={object!} />
      </span>
      {subject!.id === "*" ? (
        <span>{text}</span>
      ) : (
        <Link to={href("ask", { subject: nameOf(subject!), permission, object: nameOf(object!) })}>{text}</Link>
      )}
    </li>
  );
}
