// How far every replica's log is: in memory, on its disk, and as its server believes.

/** An element with a class and content. */
function make(tag, name, ...content) {
  const element = document.createElement(tag);
  element.className = name;
  element.append(...content);
  return element;
}

/** A mark, as people read it. */
function markText(value) {
  if (value === null) return '–';
  return value === NONE ? 'none' : String(value);
}

/** The gauges of a partition by name, host and server. */
function gaugesOf(run, partition) {
  const found = { memory: {}, disk: {}, believed: {}, serving: {}, numbered: {}, committed: {}, locks: {} };
  for (const gauge of run.gauges) {
    if (gauge.partition !== partition) continue;
    if (gauge.gauge === 'believed') (found.believed[gauge.by] ??= {})[gauge.host] = gauge;
    else found[gauge.gauge][gauge.host] = gauge;
  }
  return found;
}

/** Whether a server that believes this is wrong about a disk. */
function isAhead(believed, disk) {
  return believed !== null && believed > (disk ?? NONE);
}

function cell(run, gauge, event, disk) {
  const { at, value, since } = gauge ? run.shows(gauge, event) : { value: null };
  const isWrong = disk !== undefined && isAhead(value, disk);
  const changed = gauge && since === event;
  const before = changed && at > 0 ? markText(gauge.shows[at - 1]) + ' → ' : '';
  const text = before + markText(value) + (isWrong ? ' ahead of its disk' : '');
  return make('td', (isWrong ? 'wrong ' : '') + (changed ? 'changed' : ''), text);
}

/** The replicas of a partition right after an event, and what changed with it. */
function logsTable(run, partition, event) {
  const gauges = gaugesOf(run, partition);
  const now = (gauge) => (gauge ? run.shows(gauge, event).value : null);
  const isThere = (host) => now(gauges.disk[host]) !== null || now(gauges.memory[host]) !== null;
  const hosts = laneOrder(run.hosts);
  const servers = hosts.filter((by) => Object.values(gauges.believed[by] ?? {}).some((gauge) => now(gauge) !== null));
  const titles = ['replica', 'in memory', 'on disk', ...servers.map((by) => `as ${run.hosts[by]} believes`)];
  const table = make('table', 'logs', make('tr', '', ...titles.map((title) => make('th', '', title))));
  for (const host of hosts.filter(isThere)) {
    const disk = now(gauges.disk[host]);
    table.append(make('tr', '',
      make('td', '', run.hosts[host]),
      cell(run, gauges.memory[host], event),
      cell(run, gauges.disk[host], event),
      ...servers.map((by) => cell(run, gauges.believed[by][host], event, disk))));
  }
  const served = hosts.filter((host) => now(gauges.serving[host]) !== null).map((host) => {
    const { serving, numbered, committed, locks } = gauges;
    const [state, last, mark, changes] = [serving, numbered, committed, locks].map((of) => now(of[host]));
    const marks = state === 'open'
      ? `, gave out ids up to ${markText(last)}, committed up to ${markText(mark)}, knows ${changes} changes of locks` : '';
    return make('p', 'event', `${run.hosts[host]} serves ${partitionName(partition)}: ${state}${marks}.`);
  });
  return [table, ...served];
}

/** Since which event, up to this one, a gauge has covered an id without a break; nothing, if it does not. */
function coveredSince(run, gauge, id, event) {
  let { at, value } = gauge ? run.shows(gauge, event) : { at: NONE, value: null };
  if (value === null || value < id) return undefined;
  while (at > 0 && gauge.shows[at - 1] !== null && gauge.shows[at - 1] >= id) at--;
  return gauge.from[at];
}

/** Who has had a transaction since when, as of an event. */
function holdersTable(run, [partition, id], event, choose) {
  const gauges = gaugesOf(run, partition);
  const hosts = laneOrder(run.hosts).filter((host) => gauges.disk[host] || gauges.memory[host]);
  const servers = laneOrder(run.hosts).filter((by) => hosts.some((host) => coveredSince(run, gauges.believed[by]?.[host], id, event) !== undefined));
  const titles = ['replica', 'in memory since', 'on disk since', ...servers.map((by) => `${run.hosts[by]} believes since`)];
  const table = make('table', 'logs', make('tr', '', ...titles.map((title) => make('th', '', title))));
  const moment = (since, isWrong) => {
    if (since === undefined) return make('td', 'quiet', 'not yet');
    const button = make('button', isWrong ? 'wrong-text' : '', run.seconds(since));
    button.onclick = () => choose(since);
    return make('td', isWrong ? 'wrong' : '', button);
  };
  for (const host of hosts) {
    const since = (of) => coveredSince(run, of?.[host], id, event);
    const disk = since(gauges.disk);
    const believed = servers.map((by) => since(gauges.believed[by]));
    // Something else may have been there before a cut: only its own time counts.
    const cells = believed.map((at) => moment(at, at !== undefined && (disk === undefined || run.at[at] < run.at[disk])));
    if ([since(gauges.memory), disk, ...believed].every((at) => at === undefined)) continue;
    table.append(make('tr', '', make('td', '', run.hosts[host]), moment(since(gauges.memory)), moment(disk), ...cells));
  }
  return table;
}
