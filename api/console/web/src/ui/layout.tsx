// The parts that pages are made of.

import type { LucideIcon } from "lucide-react";
import { useEffect, type ReactNode } from "react";
import * as Aria from "react-aria-components";
import { Button } from "./Button";
import { visible } from "./text";

interface PageProps {
  /** The title of the browser tab. It is also the default heading. */
  title: string;
  heading?: ReactNode;
  /** Content to show above the heading, such as a breadcrumb. */
  above?: ReactNode;
  description?: ReactNode;
  actions?: ReactNode;
  /** Use the whole window, as editors do. */
  fill?: boolean;
  children: ReactNode;
}

export function Page({ title, heading, above, description, actions, fill, children }: PageProps) {
  useEffect(() => void (document.title = `${visible(title)} – pemba`), [title]);
  return (
    <div className={fill ? "page fill" : "page"}>
      <div className="page-head">
        <div>
          {above && <div className="page-above">{above}</div>}
          <h1>{heading ?? visible(title)}</h1>
          {description && <p className="muted">{description}</p>}
        </div>
        {actions && <div className="row">{actions}</div>}
      </div>
      {children}
    </div>
  );
}

/** A section of a page. Tables reach its edges; other children get a margin. */
export function Card({
  title,
  description,
  actions,
  children,
}: {
  title?: ReactNode;
  description?: ReactNode;
  actions?: ReactNode;
  children: ReactNode;
}) {
  return (
    <section className="card">
      {(title || actions) && (
        <div className="card-head">
          <div>
            {title && <h2>{title}</h2>}
            {description && <p className="muted">{description}</p>}
          </div>
          {actions && <div className="row">{actions}</div>}
        </div>
      )}
      <div className="card-body">{children}</div>
    </section>
  );
}

export type Tone = "good" | "bad" | "warn" | "info" | "neutral";

export function Badge({ tone = "neutral", icon: Icon, children }: { tone?: Tone; icon?: LucideIcon; children: ReactNode }) {
  return (
    <span className={`badge ${tone}`}>
      {Icon && <Icon />}
      {children}
    </span>
  );
}

export interface Column<T> {
  header: string;
  cell: (row: T) => ReactNode;
  /** "end" is for numbers, and "center" for marks; "actions" also hides the header. */
  align?: "end" | "center" | "actions";
}

/** A table. On narrow screens, each row becomes a block. If there are no rows, it shows props.empty instead. */
export function Table<T>(props: {
  label: string;
  rows: T[];
  columns: (Column<T> | false)[];
  rowKey?: (row: T) => string;
  empty?: ReactNode;
}) {
  const columns = props.columns.filter((c) => c !== false);
  if (!props.rows.length && props.empty) return props.empty;
  return (
    <table aria-label={props.label}>
      <thead>
        <tr>
          {columns.map((c) => (
            <th key={c.header} scope="col" className={c.align}>
              <span className={c.align === "actions" ? "sr-only" : undefined}>{c.header}</span>
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {props.rows.map((row, i) => (
          <tr key={props.rowKey?.(row) ?? i}>
            {columns.map((c) => (
              <td key={c.header} className={c.align} data-label={c.header}>
                {c.cell(row)}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}

/** Loads the next page of a useInfiniteQuery result, if there is one. */
export function More({
  query,
  label = "Show more",
}: {
  query: { hasNextPage: boolean; isFetchingNextPage: boolean; fetchNextPage: () => unknown };
  label?: string;
}) {
  return (
    query.hasNextPage && (
      <div className="more">
        <Button isPending={query.isFetchingNextPage} onPress={() => query.fetchNextPage()}>
          {label}
        </Button>
      </div>
    )
  );
}

export interface Tab {
  id: string;
  label: ReactNode;
  content: ReactNode;
}

/** Tabs. Only the content of the selected one is rendered, unless keepsAll is set. An unknown value selects the first. */
export function Tabs(props: {
  label: string;
  tabs: (Tab | false)[];
  value: string | undefined;
  onChange: (id: string) => void;
  keepsAll?: boolean;
}) {
  const tabs = props.tabs.filter((t) => t !== false);
  const selected = tabs.find((t) => t.id === props.value) ?? tabs[0];
  return (
    <Aria.Tabs className="tabs" selectedKey={selected.id} onSelectionChange={(id) => id !== selected.id && props.onChange(String(id))}>
      <Aria.TabList aria-label={props.label} className="tab-list">
        {tabs.map((t) => (
          <Aria.Tab key={t.id} id={t.id} className="tab">
            {t.label}
          </Aria.Tab>
        ))}
      </Aria.TabList>
      {(props.keepsAll ? tabs : [selected]).map((t) => (
        <Aria.TabPanel key={t.id} id={t.id} className="tab-panel" shouldForceMount={props.keepsAll}>
          {t.content}
        </Aria.TabPanel>
      ))}
    </Aria.Tabs>
  );
}

/** Names with their values, side by side. */
export function Facts({ facts }: { facts: Record<string, ReactNode> }) {
  return (
    <dl className="facts">
      {Object.entries(facts).map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}
