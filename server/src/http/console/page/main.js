// Puts the page together: it asks the node how the cluster is, again and again, and shows one of the views.

import { parameters, remember, viewName } from './address.js';
import { ask, hasToken, useToken } from './api.js';
import { Cluster } from './cluster.js';
import { at, linkTo, make } from './dom.js';
import { ClusterView } from './cluster-view.js';
import { ConflictsView } from './conflicts-view.js';
import { ConsumersView } from './consumers-view.js';
import { EntitiesView } from './entities-view.js';
import { HistoryView } from './history-view.js';
import { PartitionsView } from './partitions-view.js';
import { Poll } from './poll.js';
import { TransactionsView } from './transactions-view.js';
import { otherConsoles, outOfDate, showTrouble } from './trouble.js';
import { rate } from './words.js';
import { WorkersView } from './workers-view.js';

/** How often to ask, in milliseconds: usually, and while partitions move. */
const USUALLY = 1000;
const MOVING = 100;
/** And so much later for each partition: a large cluster has much to tell. */
const REST = 0.2;
const LONGEST_REST = 2000;
/** How often to ask for the last hour. */
const TREND = 3000;
/** A request on a dead connection is replaced after so long. */
const TIMEOUT = 15000;
/** How often due polls are started, and the age of their answers is checked. */
const TICK = 200;

const cluster = new Cluster();
const views = [new ClusterView(), new PartitionsView(), new ConsumersView(), new ConflictsView(), new TransactionsView(), new WorkersView(), new HistoryView(), new EntitiesView()];
const [firstView] = views;
/** Takes the place of a view whose address names something that does not exist. */
const notFound = { title: 'Not found', element: make('p', 'not-found'), update() {} };
notFound.element.setAttribute('role', 'alert');
let shown;
/** Why the address can't be shown. */
let fault;
/** Whether the node has failed to report on the cluster since its last current answer. */
let wasSilent = false;

const pollOf = (what, path, changed, pause) => new Poll(what, (signal) => ask(path, undefined, { signal, timeout: TIMEOUT }), changed, pause);
const overview = pollOf('the cluster', '/v1/cluster', look, () =>
  (document.hidden ? 10 * USUALLY : cluster.isMoving ? MOVING : USUALLY) + Math.min(LONGEST_REST, REST * cluster.partitions.length));
const trend = pollOf('its statistics', '/v1/trend', () => {
  cluster.trend = trend.value;
  shown.update(cluster);
}, () => TREND);
const isLockedOut = () => overview.error?.status === 401;

function look() {
  if (isLockedOut()) return askForToken(overview.error.message);
  if (overview.error) return tick();
  const { closed } = cluster;
  cluster.update(overview.value, Date.now());
  // A read that began during an outage may go on waiting after it.
  if ((wasSilent && !overview.isOld) || cluster.closed < closed) for (const poll of [trend, ...(shown.polls ?? [])]) poll.again();
  wasSilent = overview.isOld;
  if (faultOfAddress() === fault) shown.update(cluster);
  else follow();
  tick();
}

function tick() {
  if (isLockedOut()) return;
  wasSilent ||= overview.isOld;
  const polls = shown.polls ?? [];
  for (const poll of document.hidden ? [overview] : [overview, trend, ...polls]) poll.run();
  const old = [overview, ...polls, ...(shown === firstView ? [trend] : [])].find((poll) => poll.isOld);
  showTrouble(old ? outOfDate(old, cluster) : '', old ? otherConsoles(cluster) : []);
  const pulse = overview.isOld || !cluster.isKnown ? '–' : `${rate(cluster.rate)}/s`;
  if (at('pulse').textContent !== pulse) at('pulse').textContent = pulse;
  if (cluster.isOld === Boolean(old)) return;
  cluster.isOld = Boolean(old);
  document.body.classList.toggle('is-old', cluster.isOld);
  shown.update(cluster);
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

const wantedView = () => (viewName() ? views.find((view) => view.name === viewName()) : firstView);

function faultOfAddress() {
  if (!wantedView()) return `The console has no view “${viewName()}”.`;
  const isUnknown = (name) => name && cluster.isKnown && !cluster.logs.some(({ log }) => log === name);
  const unknown = [...parameters().getAll('log'), ...parameters().getAll('in')].find(isUnknown);
  return unknown && `The cluster has no log “${unknown}”.`;
}

/** Shows what the address says. */
function follow() {
  const former = shown;
  fault = faultOfAddress();
  shown = fault ? notFound : wantedView();
  if (fault) notFound.element.replaceChildren(make('span', 'wrong-text', fault), ' ', linkTo(firstView.name, {}, 'Show the cluster and its logs'));
  for (const tab of at('views').children) tab.setAttribute('aria-selected', tab.dataset.view === wantedView()?.name);
  // A view that stays keeps its focus and its place in the list.
  if (shown !== former) {
    former?.hide?.();
    for (const poll of former?.polls ?? []) poll.reset();
    document.querySelector('main').replaceChildren(shown.element);
    shown.table?.focus();
  }
  document.title = `${shown.title} – Waltz`;
  const wanted = parameters();
  shown.table?.sortBy(wanted.get('sort'), (sort) => remember({ sort }));
  wanted.delete('sort');
  shown.show?.(wanted);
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
  if (document.hidden) return;
  overview.again();
  tick();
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
tick();
setInterval(tick, TICK);
