// The last hour as four plots, drawn from what the nodes remember.
import { make } from './dom.js';
import { clock, rate, short } from './words.js';

const SVG = 'http://www.w3.org/2000/svg';
/** The plots' width, in seconds. */
const HOUR = 3600;
const HEIGHT = 100;

const milliseconds = (value) => `${value < 9.95 ? value.toFixed(1) : short(value)} ms`;

/** `value` is of a step of so many seconds, and null where there is nothing to tell. */
const PLOTS = [
  { title: 'Appends a second', value: (step, seconds) => step.committed / seconds, show: rate },
  { title: 'Conflicts a second', value: (step, seconds) => step.conflicts / seconds, show: rate },
  { title: 'Mean time to commit', value: (step) => (step.latency_seconds === null ? null : step.latency_seconds * 1000), show: milliseconds },
  { title: 'Lag of the slowest consumer', value: (step) => step.lag, show: short },
];

export class Plots {
  // They have their size before their figures come: what is below them must not move away under a click.
  element = make('div', 'plots', ...PLOTS.map((plot) => figure(plot, { steps: [] })));
  #shown;

  constructor() {
    this.element.ariaBusy = 'true';
  }

  update(trend) {
    if (!trend || trend === this.#shown) return;
    this.#shown = trend;
    this.element.ariaBusy = null;
    this.element.replaceChildren(...PLOTS.map((plot) => figure(plot, trend)));
  }
}

function figure({ title, value, show }, { steps, step_seconds: seconds }) {
  const end = steps.at(-1)?.end ?? 0;
  const points = steps.map((step) => ({ x: HOUR - (end - step.end), y: value(step, seconds), end: step.end }))
    .filter((point) => point.y !== null && point.x > 0);
  const most = Math.max(0, ...points.map((point) => point.y));
  const told = (point) => (point ? show(point.y) : '–');
  const now = make('output', '', told(points.find((point) => point.end === end)));
  const picture = document.createElementNS(SVG, 'svg');
  const bars = document.createElementNS(SVG, 'path');
  bars.setAttribute('d', points.map(({ x, y }) => `M${x - seconds} ${HEIGHT}v${-HEIGHT * (y / most || 0)}h${seconds}V${HEIGHT}z`).join(''));
  const attributes = { viewBox: `0 0 ${HOUR} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img', 'aria-label': `${title}: ${show(most)} at most` };
  for (const [name, text] of Object.entries(attributes)) picture.setAttribute(name, text);
  picture.append(bars);
  const range = `at most ${show(most)}`;
  const foot = make('p', 'quiet', range);
  picture.addEventListener('pointermove', (event) => {
    const box = picture.getBoundingClientRect();
    const x = (HOUR * (event.clientX - box.left)) / box.width;
    const point = points.find((one) => x <= one.x && one.x < x + seconds);
    foot.textContent = point ? `${told(point)} at ${clock(point.end * 1000)}` : range;
  });
  picture.addEventListener('pointerleave', () => foot.replaceChildren(range));
  return make('figure', '', make('figcaption', '', title, now), picture, foot);
}
