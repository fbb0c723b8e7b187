// What happens to the cluster, as two looks at it show: nodes that go and come, and failovers until the last
// partition is open again.

import { count, span } from './words.js';

const MOST = 50;

/** The events after another look; `before` is undefined at the first one. */
export function changes(before, cluster, events, now) {
  if (!before) return events;
  const news = [...nodeChanges(before, cluster, events, now), ...failover(before, cluster, events, now)];
  return [...news, ...events].slice(0, MOST);
}

function nodeChanges(before, cluster, events, now) {
  // While the coordinator is away, nobody knows that a node is gone: it is not told twice.
  const wasGone = ({ node }) => events.find((event) => event.node === node)?.kind === 'wrong';
  const news = [];
  for (const node of cluster.nodes) {
    const former = before.nodes.find((other) => other.node === node.node);
    if (!former) news.push({ now, node: node.node, kind: 'well', text: `Node ${node.node} is new` });
    else if (!former.gone && node.gone && !wasGone(node)) news.push({ now, node: node.node, kind: 'wrong', text: `Node ${node.node} is gone` });
    else if (!former.live && node.live && (former.gone || wasGone(node))) news.push({ now, node: node.node, kind: 'well', text: `Node ${node.node} is back` });
  }
  return news;
}

/** One event tells of a whole failover: it grows while partitions move and open. */
function failover(before, cluster, events, now) {
  const moving = cluster.partitions.filter((partition) => {
    const former = before.partitions.get(partition.key);
    return former && (former.owner !== partition.owner || (former.open && !partition.open));
  });
  let event = events.find((other) => other.isOpen);
  const news = [];
  if (moving.length && !event) {
    // It began some time after the look before.
    event = { now, since: before.now, isOpen: true, moved: new Map() };
    news.push(event);
  }
  if (!event) return news;
  for (const partition of moving) {
    const from = event.moved.get(partition.key) ?? before.partitions.get(partition.key).owner;
    event.moved.set(partition.key, from);
  }
  const concerned = cluster.partitions.filter((partition) => event.moved.has(partition.key));
  const open = concerned.filter((partition) => partition.open);
  event.done = open.length;
  event.all = concerned.length;
  event.isOpen = open.length < concerned.length;
  event.kind = event.isOpen ? 'wrong' : 'well';
  event.text = tell(event, concerned, (now - event.since) / 1000);
  return news;
}

function tell(event, concerned, seconds) {
  const nodes = (all) => [...new Set(all)].sort((one, other) => one - other).map((node) => `node ${node ?? 'none'}`).join(', ');
  const from = nodes(event.moved.values());
  const to = nodes(concerned.filter((partition) => partition.open).map((partition) => partition.owner));
  const what = `${count(event.all, 'partition')} of ${from}`;
  if (event.isOpen) return `${what}: ${event.done} open again after ${span(seconds)}`;
  return `${what}: all open again within ${span(seconds)}, on ${to}`;
}
