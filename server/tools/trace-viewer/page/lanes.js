// Draws the hosts as lanes: messages as arrows, and what lasts as bands.

const ROW = 22;
const TIME_WIDTH = 84;
const COLOURS = ['ground', 'line', 'text', 'message', 'durable', 'client', 'session', 'fault', 'down', 'violation', 'story'];
/** Messages that arrive so many rows below the last visible one are looked at: they may set out above. */
const AHEAD = 300;

/** The first place in ascending numbers whose number is not less. */
function lowerBound(numbers, wanted) {
  let [low, high] = [0, numbers.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (numbers[middle] < wanted) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Applications first, then nodes by number. */
function laneOrder(hosts) {
  const number = (host) => Number(/^n(\d+)$/.exec(host)?.[1] ?? 0);
  const lanes = hosts.map((host, lane) => lane);
  return lanes.sort((a, b) => number(hosts[a]) - number(hosts[b]) || hosts[a].localeCompare(hosts[b], 'en', { numeric: true }));
}

class Lanes {
  constructor(canvas, headings) {
    this.canvas = canvas;
    this.headings = headings;
    this.readColours();
  }

  readColours() {
    const style = getComputedStyle(document.documentElement);
    this.colours = Object.fromEntries(COLOURS.map((name) => [name, style.getPropertyValue('--' + name)]));
  }

  /** Shows a run's hosts; `onHost` is told which heading was pressed. */
  setRun(run, onHost) {
    this.run = run;
    this.step = Math.max(26, Math.min(62, 440 / run.hosts.length));
    this.width = this.step * run.hosts.length + 12;
    this.x = [];
    this.headings.replaceChildren();
    laneOrder(run.hosts).forEach((lane, place) => {
      this.x[lane] = 6 + this.step * (place + 0.5);
      const heading = document.createElement('button');
      heading.textContent = run.hosts[lane].replace(/^service-/, 's-');
      heading.title = 'Only events of ' + run.hosts[lane];
      heading.dataset.host = lane;
      heading.style.left = TIME_WIDTH + this.x[lane] + 'px';
      heading.style.maxWidth = this.step + 'px';
      heading.onclick = () => onHost(lane);
      this.headings.append(heading);
    });
  }

  setShown(shown) {
    this.shown = shown;
    const row = (event) => lowerBound(shown, event);
    this.bands = this.run.bands.map((band) => ({ ...band, top: row(band.from), bottom: row(band.to) }));
  }

  /** Draws the rows from `first` on, which may be a fraction. */
  draw(first, height, chosen, story) {
    const ratio = window.devicePixelRatio || 1;
    const { canvas, width } = this;
    canvas.width = width * ratio;
    canvas.height = height * ratio;
    canvas.style.cssText = `left:${TIME_WIDTH}px;width:${width}px;height:${height}px`;
    const pen = canvas.getContext('2d');
    pen.scale(ratio, ratio);
    const last = Math.min(this.shown.length, Math.ceil(first + height / ROW));
    const y = (row) => (row - first) * ROW;
    this.drawLanes(pen, height);
    for (const band of this.bands) {
      if (band.top < last && band.bottom >= first) this.drawBand(pen, band, y);
    }
    for (let row = Math.floor(first); row < Math.min(this.shown.length, last + AHEAD); row++) {
      const event = this.shown[row];
      const top = this.run.sent[event] === NONE ? row + 0.5 : lowerBound(this.shown, event - this.run.sent[event]);
      if (row >= last && top >= last) continue;
      const isStory = event === chosen || story.has(event);
      this.drawEvent(pen, event, [y(Math.min(top, row + 0.5)), y(row + 0.5)], isStory);
    }
  }

  drawLanes(pen, height) {
    pen.strokeStyle = this.colours.line;
    pen.beginPath();
    for (const x of this.x) {
      pen.moveTo(x, 0);
      pen.lineTo(x, height);
    }
    pen.stroke();
  }

  drawBand(pen, { host, kind, top, bottom }, y) {
    const height = Math.max(3, y(bottom + 0.5) - y(top + 0.5));
    pen.fillStyle = this.colours[kind];
    if (host === NONE) {
      pen.fillRect(0, y(top + 0.5), 4, height);
      return;
    }
    if (kind === 'session') {
      pen.fillRect(this.x[host] - 2, y(top + 0.5), 4, height);
      return;
    }
    pen.globalAlpha = kind === 'down' ? 0.45 : 0.28;
    pen.fillRect(this.x[host] - 10, y(top + 0.5), 20, height);
    pen.globalAlpha = 1;
  }

  drawEvent(pen, event, [from, to], isStory) {
    const { run, colours } = this;
    const [host, peer] = [this.x[run.host[event]], this.x[run.peer[event]]];
    const kind = run.words[run.kind[event]];
    const colour = isStory && kind !== 'violation' && kind !== 'belief' ? colours.story : this.colourOf(kind);
    pen.strokeStyle = pen.fillStyle = colour;
    pen.lineWidth = isStory ? 2.5 : 1;
    if (kind === 'violation') {
      pen.fillRect(0, to - 2, this.width, 4);
    } else if (peer !== undefined && (kind === 'message' || kind === 'ping')) {
      this.drawArrow(pen, [peer, from], [host, to]);
    } else if (host !== undefined) {
      this.drawMark(pen, kind, host, to);
      if (peer !== undefined) this.drawMark(pen, kind, peer, to);
    }
    pen.lineWidth = 1;
  }

  drawArrow(pen, [fromX, fromY], [x, y]) {
    pen.beginPath();
    pen.moveTo(fromX, fromY);
    pen.lineTo(x, y);
    pen.stroke();
    const angle = Math.atan2(y - fromY, x - fromX);
    pen.beginPath();
    pen.moveTo(x, y);
    for (const turn of [-0.4, 0.4]) {
      pen.lineTo(x - 8 * Math.cos(angle + turn), y - 8 * Math.sin(angle + turn));
    }
    pen.fill();
  }

  drawMark(pen, kind, x, y) {
    pen.beginPath();
    if (kind === 'durable') pen.rect(x - 4, y - 4, 8, 8);
    else if (kind === 'crash') {
      pen.moveTo(x - 5, y - 5);
      pen.lineTo(x + 5, y + 5);
      pen.moveTo(x + 5, y - 5);
      pen.lineTo(x - 5, y + 5);
      pen.lineWidth = 2.5;
      pen.stroke();
    } else pen.arc(x, y, 4, 0, 2 * Math.PI);
    pen.fill();
  }

  colourOf(kind) {
    const { colours } = this;
    if (kind === 'belief') return colours.violation;
    if (kind === 'crash' || kind === 'boot') return colours.down;
    if (kind === 'healed') return colours.fault;
    return colours[kind] ?? colours.message;
  }
}
