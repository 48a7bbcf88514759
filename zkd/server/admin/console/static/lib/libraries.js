// The libraries of vendor/, which index.html loads as classic scripts. Their ES modules would need
// an import map, and the Content-Security-Policy allows no inline script.

export const { createContext, h, render } = window.preact;
export const { useContext, useEffect, useErrorBoundary, useId, useLayoutEffect, useMemo, useRef, useState } =
  window.preactHooks;
export const html = window.htm.bind(h);
export const uPlot = window.uPlot;
export const { diffArrays, diffLines } = window.Diff;
export const { lexer: markdownTokens } = window.marked;
