// The panel beside a table, or below it in a narrow window, that shows the chosen row.

import { button, make, renew } from './dom.js';

export class Details {
  #body = make('div', '');

  constructor(label, close) {
    const closer = button('Close', close, 'Close (Esc)');
    closer.className = 'closer';
    this.element = make('aside', 'details', closer, this.#body);
    Object.assign(this.element, { hidden: true, tabIndex: -1, ariaLabel: label });
  }

  fill(...children) {
    renew(this.#body, ...children);
  }
}
