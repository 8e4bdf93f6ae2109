// Draws components again when state outside of them changes.

import { useLayoutEffect, useState } from "preact/hooks";

const changes = new EventTarget();

/** @param {string} subject names the state that has changed */
export const announce = (subject) => void changes.dispatchEvent(new Event(subject));

/** @param {string} subject */
export function useRedrawOn(subject) {
  const [, setState] = useState({});
  useLayoutEffect(() => { // useEffect would subscribe a frame later, and miss a change in between
    const redraw = () => setState({});
    changes.addEventListener(subject, redraw);
    return () => changes.removeEventListener(subject, redraw);
  }, [subject]);
}
