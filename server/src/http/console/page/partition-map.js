// Every partition as a square, in the order of logs and numbers: a failover is seen at a glance, of 50
// partitions or 5,000.

import { make } from './dom.js';

const GAP = 1;
/** The squares' sides in pixels: the largest one with which they fit this height. */
const SIDES = [18, 14, 11, 9, 7, 5, 4];
const MOST_HEIGHT = 220;

export class PartitionMap {
  #canvas = make('canvas', '');
  #partitions = [];
  #across = 1;
  #step = 1;

  constructor() {
    this.element = make('div', 'map', this.#canvas);
    this.#canvas.setAttribute('role', 'img');
    this.#canvas.addEventListener('mousemove', (event) => {
      const partition = this.#under(event);
      this.#canvas.title = partition ? `${partition.log} ${partition.partition}: ${partition.words}, server ${partition.owner ?? 'none'}` : '';
    });
    this.#canvas.addEventListener('click', (event) => {
      const partition = this.#under(event);
      if (partition) location.hash = `partitions?${new URLSearchParams({ log: partition.log, partition: partition.partition })}`;
    });
    new ResizeObserver(() => this.#draw()).observe(this.element);
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => this.#draw());
  }

  update(partitions) {
    this.#partitions = partitions;
    const of = (health) => partitions.filter((partition) => partition.health === health).length;
    this.#canvas.setAttribute('aria-label', `${of('wrong')} partitions take no appends, ${of('late')} lack something, ${of('well')} are well`);
    this.#draw();
  }

  #under(event) {
    const column = Math.floor(event.offsetX / this.#step);
    return column < this.#across ? this.#partitions[Math.floor(event.offsetY / this.#step) * this.#across + column] : undefined;
  }

  #draw() {
    const width = this.element.clientWidth;
    if (!width) return;
    const rows = (side) => Math.ceil(this.#partitions.length / Math.floor(width / (side + GAP)));
    const side = SIDES.find((one) => rows(one) * (one + GAP) <= MOST_HEIGHT) ?? SIDES.at(-1);
    this.#step = side + GAP;
    this.#across = Math.floor(width / this.#step);
    const height = Math.max(1, rows(side)) * this.#step;
    const [canvas, scale] = [this.#canvas, devicePixelRatio];
    [canvas.width, canvas.height] = [width * scale, height * scale];
    [canvas.style.width, canvas.style.height] = [`${width}px`, `${height}px`];
    const context = canvas.getContext('2d');
    const style = getComputedStyle(canvas);
    const colours = Object.fromEntries(['well', 'late', 'wrong'].map((health) => [health, style.getPropertyValue(`--${health}`)]));
    context.scale(scale, scale);
    this.#partitions.forEach((partition, index) => {
      context.fillStyle = colours[partition.health];
      context.fillRect((index % this.#across) * this.#step, Math.floor(index / this.#across) * this.#step, side, side);
    });
  }
}
