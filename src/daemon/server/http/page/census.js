// The numbers of the keys of a search by prefix. Only their names are read, and only their prefixes are kept.
import { label } from "./common.js";

export const SEPARATOR = ":";
// Prefixes that get a counter on each level of the tree, and levels. Ids within keys would add a prefix for each key.
const PREFIXES = 20_000, LEVELS = 16;
// Folders on the first level for which a key is loaded.
const FOLDERS = 200;

export class Census {
  // Where its SCAN continues.
  cursor = "0";
  isComplete = false;
  isRunning = false;
  // A prefix is counted from its first key on, or not at all.
  #counts = new Map([["", 0]]);
  #prefixes = Array(LEVELS).fill(0);
  #folders = 0;

  // Counts a page of the SCAN. Returns a key of each new folder that begins at the position `from` of the names.
  add({ cursor, keys }, from) {
    [this.cursor, this.isComplete] = [cursor, cursor === "0"];
    return keys.filter(key => this.#count(label(key), from) && this.#folders++ < FOLDERS);
  }

  // Returns whether the name is the first one in its folder at `from`.
  #count(name, from) {
    const folderEnd = name.indexOf(SEPARATOR, from) + 1;
    let isFirst = false;
    this.#counts.set("", this.#counts.get("") + 1);
    for (let level = 0, end = 0; level < LEVELS && (end = name.indexOf(SEPARATOR, end) + 1); level++) {
      const prefix = name.slice(0, end), count = this.#counts.get(prefix);
      if (count === undefined && this.#prefixes[level]++ >= PREFIXES) continue;
      this.#counts.set(prefix, (count ?? 0) + 1);
      isFirst ||= count === undefined && end === folderEnd;
    }
    return isFirst;
  }

  // The number of keys with a prefix, of which `loaded` are known otherwise. Unless it is exact, it is a lower bound.
  of(prefix, loaded) {
    const count = this.#counts.get(prefix);
    return { count: Math.max(count ?? 0, loaded), isExact: this.isComplete && count >= loaded };
  }
}
