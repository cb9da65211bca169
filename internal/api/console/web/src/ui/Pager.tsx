import { ChevronLeft, ChevronRight } from "lucide-react";
import { Button } from "./Button";

/** Moves between the pages of a list, if it has several. The index counts from 0. */
export function Pager({
  index,
  hasNext,
  isPending,
  go,
}: {
  index: number;
  hasNext: boolean;
  isPending: boolean;
  go: (index: number) => void;
}) {
  if (!index && !hasNext) return null;
  return (
    <div className="pager">
      <span className="muted" role="status">
        Page {index + 1}
      </span>
      <Button small icon={ChevronLeft} isDisabled={!index} onPress={() => go(index - 1)}>
        Previous
      </Button>
      <Button small icon={ChevronRight} isDisabled={!hasNext} isPending={isPending} onPress={() => go(index + 1)}>
        Next
      </Button>
    </div>
  );
}
