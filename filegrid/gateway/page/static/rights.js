// Permission checks that decide which buttons to show. The heads enforce the permissions.

import { session } from "./ask.js";
import { grid } from "./live.js";

const LEVELS = ["read", "add", "change", "manage"];

/** Return whether the user has the permission `needed` at a path. */
export function may(needed, path) {
  const { grants } = session.user;
  if (grants === null) return true;
  const held = grants.filter((one) => `${path}/`.startsWith(one.path === "/" ? "/" : `${one.path}/`));
  return held.some(({ level }) => LEVELS.indexOf(level) >= LEVELS.indexOf(needed));
}

/** Return whether the grid has no grants, so that every user has full access. */
export function isOpen() {
  return session.user.is_operator ? Boolean(grid.status?.rights.open) : session.user.grants === null;
}
