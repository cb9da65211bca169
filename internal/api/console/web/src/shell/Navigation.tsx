import type { LucideIcon } from "lucide-react";
import type { ReactNode } from "react";
import { NavLink } from "react-router";

/** Some entries of the navigation under a title. */
export function NavGroup({ title, children }: { title: string; children: ReactNode }) {
  return (
    <div className="nav-group" role="group" aria-label={title}>
      <p aria-hidden>{title}</p>
      {children}
    </div>
  );
}

/** An entry of the navigation. With end, it is not the current one on pages below it. */
export function NavItem({ to, icon: Icon, end, children }: { to: string; icon: LucideIcon; end?: boolean; children: ReactNode }) {
  return (
    <NavLink to={to} end={end} className="nav-item">
      <Icon />
      {children}
    </NavLink>
  );
}
