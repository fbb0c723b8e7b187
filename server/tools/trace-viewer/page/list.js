// The events as rows. Only those in sight exist, however many there are.

/** No browser has room for an element that is much higher. */
const HIGHEST = 12e6;

class List {
  constructor(lanes, choose) {
    this.lanes = lanes;
    this.choose = choose;
    this.story = new Set();
    this.shown = new Int32Array();
    for (const part of ['scroller', 'sheet', 'view', 'rows', 'overview']) {
      this[part] = document.getElementById(part);
    }
    this.scroller.addEventListener('scroll', () => this.drawSoon());
    new ResizeObserver(() => this.layOut()).observe(this.scroller);
    this.rows.addEventListener('click', (click) => {
      const row = click.target.closest('.row');
      if (row) choose(Number(row.dataset.event));
    });
    this.overview.addEventListener('pointerdown', (press) => {
      this.overview.setPointerCapture(press.pointerId);
      this.go(press);
    });
    this.overview.addEventListener('pointermove', (move) => move.buttons && this.go(move));
  }

  setRun(run) {
    this.run = run;
  }

  setShown(shown) {
    this.shown = shown;
    this.lanes.setShown(shown);
    this.layOut();
  }

  /** Marks the chosen event, what led to it, and where another run differs; and brings it into sight. */
  mark(chosen, story, different) {
    Object.assign(this, { chosen, story, different });
    const [row, top] = [lowerBound(this.shown, chosen), this.first()];
    const visible = this.height / ROW;
    if (row < top + 1 || row > top + visible - 2) this.scrollTo(row - visible / 3);
    this.drawSoon();
  }

  layOut() {
    this.height = this.scroller.clientHeight;
    const whole = this.shown.length * ROW;
    const sheet = Math.min(whole, HIGHEST);
    this.view.style.height = this.height + 'px';
    this.sheet.style.height = Math.max(sheet, this.height) + 'px';
    this.scale = sheet > this.height ? (whole - this.height) / (sheet - this.height) : 1;
    this.drawSoon();
  }

  /** The row at the upper edge; it may be cut. */
  first() {
    return (this.scroller.scrollTop * this.scale) / ROW;
  }

  scrollTo(row) {
    this.scroller.scrollTop = (row * ROW) / this.scale;
  }

  go(pointer) {
    const share = pointer.offsetY / this.overview.clientHeight;
    this.scrollTo(share * this.shown.length - this.height / ROW / 2);
  }

  drawSoon() {
    this.pending ??= requestAnimationFrame(() => {
      this.pending = undefined;
      this.draw();
    });
  }

  draw() {
    const first = this.first();
    const count = Math.min(this.shown.length - Math.floor(first), Math.ceil(this.height / ROW) + 1);
    while (this.rows.children.length < count) this.rows.append(this.newRow());
    [...this.rows.children].forEach((row, place) => {
      row.hidden = place >= count;
      row.style.display = row.hidden ? 'none' : '';
      if (!row.hidden) this.fill(row, Math.floor(first) + place, first);
    });
    this.scroller.setAttribute('aria-activedescendant', 'event-' + this.chosen);
    this.lanes.draw(first, this.height, this.chosen, this.story);
    this.drawOverview(first);
  }

  newRow() {
    const row = document.createElement('div');
    row.setAttribute('role', 'option');
    const [time, gap] = [document.createElement('time'), document.createElement('span')];
    const [text, who, what] = ['text', 'who', 'what'].map((name) => {
      const part = document.createElement('span');
      part.className = name;
      return part;
    });
    text.append(who, what);
    row.append(time, gap, text);
    return row;
  }

  fill(row, place, first) {
    const [run, event] = [this.run, this.shown[place]];
    const [time, gap, text] = row.children;
    row.id = 'event-' + event;
    row.dataset.event = event;
    row.className = 'row ' + run.words[run.kind[event]];
    row.classList.toggle('story', this.story.has(event));
    row.classList.toggle('different', this.isDifferent(event));
    row.setAttribute('aria-selected', event === this.chosen);
    row.style.transform = `translateY(${(place - first) * ROW}px)`;
    time.textContent = run.seconds(event);
    gap.style.cssText = `flex:none;width:${this.lanes.width}px`;
    text.firstChild.textContent = run.who(event) + '  ';
    text.lastChild.textContent = run.text(event).replaceAll('\n', ' ');
  }

  isDifferent(event) {
    return this.different?.some(({ mine, until }) => mine <= event && event < until) ?? false;
  }

  /** The whole run beside the list: what broke, what was harmed, and what is in sight. */
  drawOverview(first) {
    const { overview, run, shown, lanes: { colours } } = this;
    const [width, height] = [overview.clientWidth, overview.clientHeight];
    [overview.width, overview.height] = [width, height];
    const pen = overview.getContext('2d');
    const y = (event) => (lowerBound(shown, event) / Math.max(1, shown.length)) * height;
    for (const { kind, from, to } of run.bands) {
      if (kind === 'session') continue;
      pen.fillStyle = colours[kind];
      pen.fillRect(kind === 'down' ? 2 : 8, y(from), 5, Math.max(1, y(to) - y(from)));
    }
    pen.fillStyle = colours.fault;
    this.different?.forEach(({ mine }) => pen.fillRect(15, y(mine), 10, 1));
    pen.fillStyle = colours.violation;
    run.beliefs.forEach((event) => pen.fillRect(15, y(event), 10, 1));
    run.violations.forEach((event) => pen.fillRect(0, y(event) - 1, width, 3));
    pen.strokeStyle = colours.text;
    const share = height / Math.max(1, shown.length);
    pen.strokeRect(0.5, first * share + 0.5, width - 1, Math.max(4, (this.height / ROW) * share));
  }
}
