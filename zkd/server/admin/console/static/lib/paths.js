// The paths of znodes.

export const parentOf = (path) => path.slice(0, path.lastIndexOf("/")) || "/";
export const nameOf = (path) => path.slice(path.lastIndexOf("/") + 1) || "/";
export const childOf = (path, name) => `${path === "/" ? "" : path}/${name}`;
export const isBelow = (path, top) => `${path}/`.startsWith(childOf(top, ""));
