import { timestampFromDate } from "@bufbuild/protobuf/wkt";
import { useInfiniteQuery } from "@tanstack/react-query";
import { SearchX, Trash2 } from "lucide-react";
import { useEffect, useState, type ReactNode } from "react";
import { Button } from "../ui/Button";
import { FormDialog } from "../ui/Dialog";
import { TextField } from "../ui/fields";
import { More, Table, type Column } from "../ui/layout";
import { Empty, Loaded, Loading } from "../ui/states";
import { Time } from "../ui/text";
import { pageSize, useWrite, type Once, type Pages } from "./api";

interface Props<T> {
  label: string;
  /** Identifies the list among those with this label. */
  of: unknown[];
  pages: Pages<T>;
  rowKey: (row: T) => string;
  /** What the filter searches besides the key. */
  text: (row: T) => string;
  columns: (Column<T> | false)[];
  empty: ReactNode;
}

const step = 50;

/** A table of a list of the API, with a filter. It reads as many pages as it needs, so the filter misses nothing. */
export function List<T>({ label, of, pages, rowKey, text, columns, empty }: Props<T>) {
  const query = useInfiniteQuery({
    queryKey: ["iam", "list", label, ...of],
    queryFn: ({ pageParam }) => pages({ pageSize, pageToken: pageParam }),
    initialPageParam: "",
    getNextPageParam: ([, next]) => next || undefined,
  });
  const [filter, setFilter] = useState("");
  const [limit, setLimit] = useState(step);
  const all = query.data?.pages.flatMap(([rows]) => rows) ?? [];
  const part = filter.trim().toLowerCase();
  const rows = all.filter((row) => !part || `${rowKey(row)} ${text(row)}`.toLowerCase().includes(part));
  const needsMore = query.hasNextPage && rows.length <= limit && !query.error;
  useEffect(() => void (needsMore && !query.isFetching && query.fetchNextPage()), [needsMore, query.isFetching, query.data]);
  const nothing = part ? <Empty icon={SearchX} title="Nothing matches the filter." /> : empty;
  return (
    <>
      {(all.length > 8 || filter) && (
        <div className="list-filter">
          <TextField label={`Filter ${label.toLowerCase()}`} hideLabel placeholder="Filter" value={filter} onChange={setFilter} />
        </div>
      )}
      <Loaded query={query}>
        {() => (
          <>
            <Table {...{ label, columns, rowKey }} rows={rows.slice(0, limit)} empty={needsMore ? <></> : nothing} />
            {needsMore && <Loading />}
            <More query={{ hasNextPage: rows.length > limit, isFetchingNextPage: false, fetchNextPage: () => setLimit(limit + step) }} />
          </>
        )}
      </Loaded>
    </>
  );
}

/** Shows a time of the REST API. */
export const When = ({ value, absent }: { value?: string; absent?: string }) => (
  <Time value={value ? timestampFromDate(new Date(value)) : undefined} absent={absent} />
);

interface ConfirmProps {
  title: string;
  /** The verb on the button. */
  action: string;
  /** The toast. */
  done: string;
  write: (once: Once) => Promise<unknown>;
  onDone?: () => void;
  children: ReactNode;
}

/** Asks before a change that takes access away. */
export function Confirm({ write, done, onDone, onClose, ...dialog }: ConfirmProps & { onClose: () => void }) {
  const change = useWrite(
    (_: void, once) => write(once),
    () => (onClose(), onDone?.(), done),
  );
  return <FormDialog {...dialog} danger onClose={onClose} mutation={change} onSubmit={change.run} />;
}

/** A button in a row that removes it after a question. label names the row for screen readers. */
export function RemoveButton({ label, ...confirm }: ConfirmProps & { label: string }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <Button small variant="quiet" icon={Trash2} aria-label={`${confirm.action} ${label}`} onPress={() => setOpen(true)}>
        {confirm.action}
      </Button>
      {isOpen && <Confirm {...confirm} onClose={() => setOpen(false)} />}
    </>
  );
}
