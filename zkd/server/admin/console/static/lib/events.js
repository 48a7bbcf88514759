// Hooks that listen to events for as long as a component is shown.

import { useEffect, useState } from "./libraries.js";

export function useEvent(target, name, listener) {
  useEffect(() => {
    target.addEventListener(name, listener);
    return () => target.removeEventListener(name, listener);
  }, []);
}

/** Returns the result of `read`, and renders again when an event changes it. */
export function useObserved(target, name, read) {
  const [value, setValue] = useState(read);
  const update = () => setValue(read());
  useEvent(target, name, update);
  useEffect(update, []);
  return value;
}
