// Diffs and searches documents.

import { Exact, isNested, isObject, member } from "./json.js";

/** @type {(before: any, after: any) => Change[]} */
export const changes = (before, after) => [...differences(before, after, [])];

/** @type {(before: any, after: any) => boolean} */
export const isSame = (before, after) => differences(before, after, []).next().done === true;

/** @type {(before: any, after: any, path: string[]) => Generator<Change>} */
function* differences(before, after, path) {
  if (before === after) return;
  if (Array.isArray(before) && Array.isArray(after)) {
    // Ignore the common suffix, so that inserting or removing one item is one change.
    let [was, is] = [before.length, after.length];
    while (was !== is && was && is && isSame(before[was - 1], after[is - 1])) was--, is--;
    for (let at = 0; at < Math.max(was, is); at++) {
      const [old, now] = [at < was ? before[at] : undefined, at < is ? after[at] : undefined];
      if (old !== now) yield* differences(old, now, [...path, String(at)]);
    }
  } else if (isObject(before) && isObject(after)) {
    for (const key of new Set([...Object.keys(after), ...Object.keys(before)])) {
      const [old, now] = [member(before, key), member(after, key)];
      if (old !== now) yield* differences(old, now, [...path, key]);
    }
  } else if (!(before instanceof Exact && after instanceof Exact && before.text === after.text)) {
    yield { path, before, after };
  }
}

/**
 * Yields the paths whose key or value contains `words`, which must be in lower case.
 * @type {(value: any, words: string, path?: string[]) => Generator<string[]>}
 */
export function* find(value, words, path = []) {
  if (!isNested(value)) {
    if (String(value).toLowerCase().includes(words)) yield path;
    return;
  }
  for (const [key, item] of Object.entries(value)) {
    if (isObject(value) && key.toLowerCase().includes(words)) yield [...path, key];
    else yield* find(item, words, [...path, key]);
  }
}
