// Asks before something is changed: it shows the command that does the same, and what a dry run of it says.

import { ask } from './api.js';
import { button, escaped, labelled, make } from './dom.js';

/** A dry run begins once nobody has typed for so long. */
const PAUSE = 300;

/**
 * Opens a dialog for an operation. `fields` are choices to be made first: each has a `text`, an `input` and the
 * `name` that its value has in the operation, and `read` makes that value or throws. Fields begin empty, so that
 * nothing is done to a value that nobody chose. `isForGood`: what it does can't be undone.
 */
export function operate({ title, meaning, operation, fields = [], isForGood = false }) {
  const command = make('code', 'command', '…');
  const said = make('pre', 'said', '');
  const go = button(isForGood ? 'Do it, for good' : 'Do it', carryOut);
  const leave = button('Cancel', () => dialog.close());
  const dialog = make('dialog', 'operate',
    make('h2', '', title),
    make('p', '', meaning),
    ...fields.map(({ text, input }) => make('p', 'field', labelled(text, input))),
    make('h3', '', 'The same on the command line'), command,
    make('h3', '', 'Dry run'), said,
    make('p', 'choices', leave, go));
  dialog.setAttribute('aria-label', title);
  said.setAttribute('role', 'status');
  go.classList.toggle('danger', isForGood);
  go.disabled = true;
  let turn = 0;
  let typing;

  function wanted() {
    const values = fields.map(({ name, input, read }) => [name, read(input.value)]);
    return { ...operation, ...Object.fromEntries(values) };
  }

  async function tell(isDry) {
    const mine = (turn += 1);
    go.disabled = true;
    try {
      const answer = await ask(`/v1/operations?dry_run=${isDry}`, wanted());
      if (mine !== turn) return false;
      command.textContent = escaped(answer.command.map(quoted).join(' '));
      said.textContent = answer.lines.map((line) => escaped(line)).join('\n') || 'Nothing has to be done.';
      said.classList.toggle('wrong-text', !answer.done);
      return answer.done;
    } catch (error) {
      if (mine !== turn) return false;
      said.textContent = escaped(error.message);
      said.classList.add('wrong-text');
      return false;
    }
  }

  async function plan() {
    const isComplete = fields.every(({ input }) => input.value.trim());
    said.classList.remove('wrong-text');
    said.textContent = isComplete ? 'Finding out …' : 'It begins when every field is filled in.';
    if (!isComplete) return;
    const mine = turn + 1;
    const isPossible = await tell(true);
    if (mine === turn) go.disabled = !isPossible;
  }

  async function carryOut() {
    dialog.querySelectorAll('h3')[1].textContent = 'What the cluster says';
    for (const { input } of fields) input.disabled = true;
    await tell(false);
    go.remove();
    leave.textContent = 'Close';
    leave.focus();
  }

  for (const { input } of fields) {
    input.addEventListener('input', () => {
      // A dry run in flight is about the former value.
      turn += 1;
      go.disabled = true;
      command.textContent = '…';
      clearTimeout(typing);
      typing = setTimeout(plan, PAUSE);
    });
  }
  dialog.addEventListener('close', () => {
    clearTimeout(typing);
    dialog.remove();
  });
  document.body.append(dialog);
  dialog.showModal();
  (fields[0]?.input ?? leave).focus();
  plan();
}

/** A word as a shell takes it. */
const quoted = (word) => (/^[\w./:=,@-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
