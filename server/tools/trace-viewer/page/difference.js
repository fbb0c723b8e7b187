// Compares two runs event by event, without their times.

/** So far ahead both runs are searched for a place from which they are equal again. */
const REACH = 400;
/** So many equal events in a row count as such a place. */
const AGREEMENT = 3;
/** More differences are not looked for. */
const MOST_DIFFERENCES = 1000;

/**
 * The places where two runs differ: `{ mine, other, until }`, an event of each, and the first event of
 * mine from which on they are equal again.
 */
function differences(mine, other) {
  const keys = new Map();
  const [one, two] = [comparable(mine, keys), comparable(other, keys)];
  const found = [];
  let [i, j] = [0, 0];
  while (found.length < MOST_DIFFERENCES && (i < one.keys.length || j < two.keys.length)) {
    if (i < one.keys.length && one.keys[i] === two.keys[j]) {
      i++;
      j++;
      continue;
    }
    const [nextI, nextJ] = agreement(one.keys, two.keys, i, j);
    found.push({
      mine: one.events[Math.min(i, one.events.length - 1)],
      other: two.events[Math.min(j, two.events.length - 1)],
      until: nextI < one.events.length ? one.events[nextI] : mine.count,
    });
    [i, j] = [nextI, nextJ];
  }
  return found;
}

/** All events but pings, each with a number that equal ones share. */
function comparable(run, keys) {
  const events = run.choose({ words: '', partition: NONE, host: NONE, pings: false });
  const numbers = new Int32Array(events.length);
  events.forEach((event, at) => {
    const key = run.who(event) + ' ' + run.text(event);
    if (!keys.has(key)) keys.set(key, keys.size);
    numbers[at] = keys.get(key);
  });
  return { events, keys: numbers };
}

/** The nearest places from which on both are equal for a while, or their ends. */
function agreement(one, two, i, j) {
  for (let distance = 1; distance <= REACH; distance++) {
    for (let skipped = 0; skipped <= distance; skipped++) {
      const [here, there] = [i + skipped, j + distance - skipped];
      let equal = 0;
      while (equal < AGREEMENT && here + equal < one.length && one[here + equal] === two[there + equal]) equal++;
      if (equal === AGREEMENT) return [here, there];
    }
  }
  return [one.length, two.length];
}
