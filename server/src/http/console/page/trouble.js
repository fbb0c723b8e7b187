// The notice above every view, which says that the page is out of date.

import { at, escaped, make } from './dom.js';
import { clock } from './words.js';

/** So many other nodes are offered when this one is lost. */
const MOST_LINKS = 3;
let shown;

export function showTrouble(text, links = []) {
  const told = `${text} ${links}`;
  at('trouble').hidden = !text;
  if (told !== shown) at('trouble').replaceChildren(escaped(text), ...links);
  shown = told;
}

/** Says which node has failed to answer a poll, and since when. */
export function outOfDate({ what, value, time, error }, cluster) {
  const node = cluster.node === undefined ? `The node at ${location.host}` : `Node ${cluster.node} at ${location.host}`;
  const since = value === undefined ? '' : ` since ${clock(time)}`;
  return `This page is out of date. ${node} has not reported on ${what}${since}${error ? `: ${error.message}` : '.'}`;
}

/** Links to this view on the other nodes that were up at the last look. */
export function otherConsoles(cluster) {
  const isOther = ({ node }) => node !== cluster.node && cluster.nodes.some((one) => one.node === node && one.live);
  return (cluster.trend?.consoles ?? []).filter(isOther).slice(0, MOST_LINKS).map(({ node, address }) =>
    Object.assign(make('a', '', `Go to node ${node}`), { href: `${location.protocol}//${address}/${location.hash}` }));
}
