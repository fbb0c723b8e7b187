// Puts the page together: which run is shown, which of its events, and which one is chosen.

const at = (id) => document.getElementById(id);
const runs = [...document.querySelectorAll('script.run')].map((data) => new Run(JSON.parse(data.textContent)));
const lanes = new Lanes(at('lanes'), at('hosts'));
const list = new List(lanes, choose);
const details = new Details(at('details'), choose);
let [run, shown, chosen, comparison] = [undefined, new Int32Array(), 0, undefined];
/** A filter applies once nobody has typed for so long. */
const PAUSE_MS = 150;
let typing;

/** Chooses an event, and shows it whatever the filters say. */
function choose(event) {
  chosen = event;
  const chain = run.chain(event);
  if (shown[lowerBound(shown, event)] !== event) {
    shown = Int32Array.from([...shown, event]).sort();
    list.setShown(shown);
  }
  list.mark(event, new Set(chain), comparison?.differences);
  details.show(run, event, chain, comparison);
}

function show(next) {
  run = next;
  document.title = run.title;
  at('title').textContent = at('title').title = run.title;
  at('command').textContent = run.command;
  at('runs').value = runs.indexOf(run);
  lanes.setRun(run, (host) => {
    at('host').value = at('host').value === String(host) ? NONE : host;
    filter();
  });
  list.setRun(run);
  options(at('partition'), 'all', run.partitions.map((partition) => [partition, partitionName(partition)]));
  options(at('host'), 'all', laneOrder(run.hosts).map((host) => [host, run.hosts[host]]));
  showViolations();
  chosen = run.violations[0] ?? 0;
  filter();
}

function options(select, none, choices) {
  select.replaceChildren(new Option(none, NONE), ...choices.map(([value, text]) => new Option(text, value)));
}

function showViolations() {
  const broken = run.violations.map((event) => {
    const button = make('button', '', `${run.seconds(event)} s: ${run.text(event)}`);
    button.onclick = () => choose(event);
    return make('li', '', button);
  });
  at('violations').replaceChildren(...broken);
  if (!broken.length) at('violations').append(make('li', 'kept', 'Nothing was found to be wrong.'));
}

/** Applies the filters. The chosen event stays, or gives way to the next one that is shown. */
function filter() {
  const transaction = parseTransaction(at('transaction').value);
  at('transaction').setCustomValidity(at('transaction').value.trim() && !transaction ? 'A transaction is written p0/17' : '');
  shown = run.choose({
    words: at('words').value.trim(),
    transaction,
    partition: Number(at('partition').value),
    host: Number(at('host').value),
    pings: at('pings').checked,
    only: at('only').checked && new Set([chosen, ...run.chain(chosen)]),
  });
  for (const heading of at('hosts').children) {
    heading.setAttribute('aria-pressed', heading.dataset.host === at('host').value);
  }
  at('count').textContent = `${shown.length.toLocaleString('en')} of ${run.count.toLocaleString('en')} events`;
  list.setShown(shown);
  const next = Math.min(lowerBound(shown, chosen), shown.length - 1);
  if (next >= 0) choose(shown[next]);
}

function step(rows) {
  const row = lowerBound(shown, chosen) + rows;
  choose(shown[Math.max(0, Math.min(shown.length - 1, row))]);
}

/** Chooses the next of these events, or the first one after the last. */
function next(events) {
  const after = events.find((event) => event > chosen) ?? events[0];
  if (after !== undefined) choose(after);
}

function compareWith(other) {
  comparison = other && { other, differences: differences(run, other), visit };
  const count = comparison?.differences.length;
  at('differences').hidden = !comparison;
  at('difference-count').textContent = count ? `${count} differences` : 'no difference';
  if (count) choose(comparison.differences[0].mine);
  else choose(chosen);
}

/** Shows the other run at one of its events, and compares it with this one. */
function visit(event) {
  const [here, there] = [run, comparison.other];
  comparison = undefined;
  show(there);
  at('other').value = runs.indexOf(here);
  compareWith(here);
  choose(event);
}

function showRuns() {
  const titles = runs.map((it, place) => [place, it.title]);
  at('runs-label').hidden = runs.length < 2;
  at('runs').replaceChildren(...titles.map(([value, text]) => new Option(text, value)));
  at('runs').value = runs.indexOf(run);
  options(at('other'), 'nothing', [...titles, ['file', 'a page in a file…']]);
}

/** Takes the runs of another page, which this program wrote, too. */
async function open(file) {
  const page = new DOMParser().parseFromString(await file.text(), 'text/html');
  const found = [...page.querySelectorAll('script.run')].map((data) => new Run(JSON.parse(data.textContent)));
  at('file').value = '';
  if (!found.length) {
    at('other').value = NONE;
    at('differences').hidden = false;
    at('difference-count').textContent = `${file.name} holds no run`;
    return;
  }
  found.forEach((it) => (it.title += ` (${file.name})`));
  runs.push(...found);
  showRuns();
  at('other').value = runs.indexOf(found[0]);
  compareWith(found[0]);
}

const keys = {
  ArrowDown: () => step(1),
  ArrowUp: () => step(-1),
  PageDown: () => step(20),
  PageUp: () => step(-20),
  Home: () => step(-run.count),
  End: () => step(run.count),
  ArrowLeft: () => run.causeOf(chosen) !== NONE && choose(run.causeOf(chosen)),
  ArrowRight: () => run.effects(chosen, 1).forEach(choose),
  v: () => next(run.violations),
  b: () => next(run.beliefs),
  o: () => at('only').click(),
  d: () => next(comparison?.differences.map(({ mine }) => mine) ?? []),
  D: () => {
    const before = comparison?.differences.filter(({ mine }) => mine < chosen).at(-1);
    if (before) choose(before.mine);
  },
  '/': () => at('words').focus(),
  '?': () => at('help').showModal(),
};

document.addEventListener('keydown', (press) => {
  const isTyping = press.target.closest('input:not([type=checkbox]), select, dialog');
  if (press.key === 'Escape') at('scroller').focus();
  if (isTyping || press.ctrlKey || press.metaKey || press.altKey || !keys[press.key]) return;
  press.preventDefault();
  keys[press.key]();
});
at('filters').addEventListener('submit', (submit) => submit.preventDefault());
at('filters').addEventListener('input', () => {
  clearTimeout(typing);
  typing = setTimeout(filter, PAUSE_MS);
});
at('filters').addEventListener('reset', () => setTimeout(filter));
at('runs').onchange = () => {
  compareWith(undefined);
  at('other').value = NONE;
  show(runs[at('runs').value]);
};
at('other').onchange = () => {
  if (at('other').value === 'file') at('file').click();
  else compareWith(runs[at('other').value]);
};
at('file').onchange = () => open(at('file').files[0]);
at('difference-next').onclick = keys.d;
at('difference-before').onclick = keys.D;
at('help-button').onclick = keys['?'];
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => {
  lanes.readColours();
  list.drawSoon();
});
showRuns();
show(runs[0]);
at('scroller').focus();
