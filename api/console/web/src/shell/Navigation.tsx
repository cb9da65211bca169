import type { LucideIcon } from "lucide-react";
import type { ReactNode } from "react";
import { NavLink } from "react-router";

/** A group of navigation entries with a title. */
export function NavGroup({ title, children }: { title: string; children: ReactNode }) {
  return (
    <div className="nav-group" role="group" aria-label={title}>
      <p aria-hidden>{title}</p>
      {children}
    </div>
  );
}

/** A navigation entry. If end is set, it is highlighted only on its own page and not on pages below it. */
export function NavItem({ to, icon: Icon, end, children }: { to: string; icon: LucideIcon; end?: boolean; children: ReactNode }) {
  return (
    <NavLink to={to} end={end} className="nav-item">
      <Icon />
      {children}
    </NavLink>
  );
}
