// Puts the page together: it asks the node how the cluster is, again and again, and shows one of the views.

import { Unanswered, ask, hasToken, useToken } from './api.js';
import { Cluster } from './cluster.js';
import { at, escaped, make } from './dom.js';
import { ClusterView } from './cluster-view.js';
import { ConflictsView } from './conflicts-view.js';
import { ConsumersView } from './consumers-view.js';
import { HistoryView } from './history-view.js';
import { PartitionsView } from './partitions-view.js';
import { TransactionsView } from './transactions-view.js';
import { rate } from './words.js';
import { WorkersView } from './workers-view.js';

/** How often to ask, in milliseconds: usually, and while partitions move. */
const USUALLY = 1000;
const MOVING = 250;
/** And so much later for each partition: a large cluster has much to tell. */
const REST = 0.2;
/** How often to ask for the last hour. */
const TREND = 5000;
/** So many other nodes are offered when this one is lost. */
const MOST_LINKS = 3;

const cluster = new Cluster();
const views = [new ClusterView(), new PartitionsView(), new ConsumersView(), new ConflictsView(), new TransactionsView(), new WorkersView(), new HistoryView()];
let shown;
let nextLook;
let lookedBack = 0;
let troubleShown;

function showTrouble(text, ...links) {
  at('trouble').hidden = !text;
  if (text !== troubleShown) at('trouble').replaceChildren(escaped(text ?? ''), ...links);
  troubleShown = text;
}

/** Links to this view on the other nodes that were up at the last look. */
function otherConsoles() {
  const isUp = ({ node }) => cluster.nodes.some((one) => one.node === node && one.live);
  const others = (cluster.trend?.consoles ?? []).filter((one) => isUp(one) && one.address !== location.host);
  return others.slice(0, MOST_LINKS).map(({ node, address }) =>
    Object.assign(make('a', '', `Go to node ${node}`), { href: `${location.protocol}//${address}/${location.hash}` }));
}

/** Asks for the last hour, as often as it grows. A failure leaves the former one. */
async function lookBack() {
  if (Date.now() - lookedBack < TREND) return;
  lookedBack = Date.now();
  cluster.trend = await ask('/v1/trend').catch(() => cluster.trend);
  shown.update(cluster);
}

async function look() {
  nextLook = undefined;
  try {
    const told = await ask('/v1/cluster');
    cluster.update(told, Date.now());
    showTrouble('');
    at('pulse').textContent = `${rate(cluster.rate)}/s`;
    shown.update(cluster);
    lookBack();
  } catch (error) {
    if (error.status === 401) return askForToken(error.message);
    if (!(error instanceof Unanswered)) throw error;
    showTrouble(cluster.nodes.length ? `What you see is old: ${error.message}` : error.message, ...otherConsoles());
  }
  const pause = document.hidden ? 10 * USUALLY : cluster.isMoving ? MOVING : USUALLY;
  nextLook = setTimeout(look, pause + REST * cluster.partitions.length);
}

/** Asks for a token; the page begins anew once there is one. */
function askForToken(why) {
  showTrouble(hasToken() ? why : 'This node answers only who presents a token.');
  at('token-dialog').showModal();
}

at('token-dialog').addEventListener('close', () => {
  const token = at('token').value.trim();
  at('token').value = '';
  if (at('token-dialog').returnValue !== 'use') return;
  useToken(token);
  location.reload();
});
at('token-button').addEventListener('click', () => at('token-dialog').showModal());
at('help-button').addEventListener('click', () => at('help').showModal());

/** The address after `#` says what is shown: a view, and what it is to look at. */
function follow() {
  const [name, rest] = location.hash.slice(1).split('?');
  shown = views.find((view) => view.name === name) ?? views[0];
  for (const tab of at('views').children) tab.setAttribute('aria-selected', tab.dataset.view === shown.name);
  // A view that stays keeps its focus and its place in the list.
  if (!shown.element.isConnected) {
    document.querySelector('main').replaceChildren(shown.element);
    shown.table?.focus();
  }
  document.title = `${shown.title} – Waltz`;
  shown.show?.(new URLSearchParams(rest));
  shown.update(cluster);
}

views.forEach((view, index) => {
  const tab = make('a', '', view.title);
  tab.href = `#${view.name}`;
  tab.title = `${view.title} (${index + 1})`;
  tab.dataset.view = view.name;
  tab.setAttribute('role', 'tab');
  at('views').append(tab);
});

addEventListener('hashchange', follow);
document.addEventListener('visibilitychange', () => {
  if (document.hidden || !nextLook) return;
  clearTimeout(nextLook);
  nextLook = undefined;
  look();
});
addEventListener('keydown', (event) => {
  const isTyping = event.target.matches('input, select, textarea');
  if (event.ctrlKey || event.altKey || event.metaKey || document.querySelector('dialog[open]')) return;
  if (event.key === 'Escape') return void shown.close?.();
  if (isTyping) return;
  const view = views[Number(event.key) - 1];
  if (view) location.hash = view.name;
  else if (event.key === '/') shown.find?.focus();
  else if (event.key === '?') at('help').showModal();
  else if (event.key.toLowerCase() === 's' && shown.table) shown.table.sortNext(event.shiftKey);
  else return;
  event.preventDefault();
});

follow();
look();
