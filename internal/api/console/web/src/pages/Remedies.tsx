// Shows the smallest changes that would reverse an answer, and their side effects.

import { Check as CheckIcon, TriangleAlert } from "lucide-react";
import { useState } from "react";
import { api, exactly } from "../api/engine";
import { useRead, useSession } from "../api/session";
import type { Remedy } from "../gen/pemba/v1/permission_pb";
import { ChangeCommands, ChangeDialog, ChangeLines } from "../tuples/Change";
import { ManagedNotice, useManaged } from "../tuples/managed";
import { Button } from "../ui/Button";
import { Badge, Card } from "../ui/layout";
import { Loaded } from "../ui/states";
import { visible } from "../ui/text";
import type { Check } from "./Ask";

// The number of changes that are shown before the user asks for more.
const shown = 3;

export function Remedies({ check, token, isAllowed }: { check: Check; token: string; isAllowed: boolean }) {
  const { can } = useSession();
  const managedOf = useManaged();
  const [chosen, setChosen] = useState<Remedy>();
  const query = useRead(["remedies", check, token], (tenant, options) =>
    api.permissions.explain({ check: { tenant, ...check, consistency: exactly(token) }, remedies: true }, options),
  );
  const list = (remedies: Remedy[]) => (
    <ul className="remedies">
      {remedies.map((remedy, i) => {
        const managed = managedOf([...remedy.delete, ...remedy.add]);
        return (
          <li key={i}>
            <div className="stack tight">
              <ChangeLines change={remedy} />
              <Effects remedy={remedy} />
              <ManagedNotice managed={managed} />
              {!can("write") && !managed.length && <ChangeCommands change={remedy} />}
            </div>
            {can("write") && !managed.length && (
              <Button small onPress={() => setChosen(remedy)}>
                Review…
              </Button>
            )}
          </li>
        );
      })}
    </ul>
  );
  return (
    <Card
      title={isAllowed ? "To remove this access" : "To allow it"}
      description={
        can("write")
          ? "Each of these changes is enough."
          : "Each of these changes is enough. Applying one needs a key with the scope write."
      }
    >
      <Loaded query={query} label="Searching">
        {({ remedies, remediesTruncated }) => (
          <>
            {remedies.length > 0 && list(remedies.slice(0, shown))}
            {remedies.length > shown && (
              <details>
                <summary>{remedies.length - shown} more</summary>
                {list(remedies.slice(shown))}
              </details>
            )}
            {!remedies.length && (
              <p className="muted">
                {remediesTruncated ? "The search was cut short before it found a change." : "The search found no change that does this."}
              </p>
            )}
          </>
        )}
      </Loaded>
      {chosen && <ChangeDialog change={chosen} onClose={() => setChosen(undefined)} />}
    </Card>
  );
}

function Effects({ remedy: { impact, complete } }: { remedy: Remedy }) {
  const texts = impact.map((p) => p.text).filter(Boolean);
  return (
    <div className="effects">
      {!complete && (
        <Badge tone="warn" icon={TriangleAlert}>
          Effects not fully known
        </Badge>
      )}
      {complete && !impact.length && (
        <Badge tone="good" icon={CheckIcon}>
          No other effect
        </Badge>
      )}
      {texts.length > 0 && (
        <ul className="muted" aria-label="Other effects">
          {texts.map((text, i) => (
            <li key={i}>{visible(text)}</li>
          ))}
        </ul>
      )}
    </div>
  );
}
