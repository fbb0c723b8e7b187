// The address after `#` has the whole state of a view, so that a reload or a copied link shows the same.

const split = () => /^#?([^?]*)\??(.*)$/s.exec(location.hash).slice(1);

export const viewName = () => split()[0];
export const parameters = () => new URLSearchParams(split()[1]);

/** The address of a view. Empty values are left out. */
export function addressOf(view, values) {
  const query = String(new URLSearchParams(Object.entries(values).filter(([, value]) => (value ?? '') !== '')));
  return query ? `#${view}?${query}` : `#${view}`;
}

const withChanges = (changes) => addressOf(viewName(), { ...Object.fromEntries(parameters()), ...changes });

/** Shows a view, as a new entry of the browser's history. */
export function go(view, values) {
  location.hash = addressOf(view, values);
}

/** Like `go`, for this view with its other parameters. */
export function amend(changes) {
  location.hash = withChanges(changes);
}

/** Records what the view already shows, such as a filter. It adds nothing to the browser's history. */
export function remember(changes) {
  history.replaceState(null, '', withChanges(changes));
}
